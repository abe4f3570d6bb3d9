//! Installs the index template of `template: true`.
//!
//! * Its patterns are as narrow as wildcards allow, and its [`placement`] displaces no other writer's template.
//! * mcpp changes only a template with its name and its marker. It preserves the user's changes, and narrows the
//!   patterns of earlier versions.
//! * For a name with fields, the pattern matches other writers' indices too, so their templates keep precedence. Each value
//!   that would lose the template to them gets a copy with narrow patterns, which follows the original's changes.
//! * The template of the `beats` format is always a legacy one, so that Filebeat's own takes precedence. Accounts for
//!   Filebeat often may only write, so a refusal does not stop delivery.
//! * If the server rejects a setting or type, the template is installed without it.

use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::cluster::{Cluster, is_unprivileged};
use super::document::DocumentFormat;
use crate::base::event::unix_now;
use crate::base::text::dated_name::DatedName;
use crate::pipeline::sinks::shared::http_client::SHORT_RESPONSE_LIMIT;
use crate::pipeline::sinks::shared::network_sink::RequestError;

mod definition;
mod placement;

use definition::IgnoreMalformed;
pub(super) use placement::TemplateReach;
use placement::{EXACT_PRIORITY, IndexNames, InstalledTemplate, Placement, covers_all};

/// The order of a legacy template. It is below the default, and marks the template as mcpp's together with its name.
const LEGACY_ORDER: i64 = -1;

/// Size limit for a template, and for the list of their patterns.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

const LIST_COMPOSABLE: &str = "_index_template?filter_path=*.name,*.*.index_patterns,*.*.priority,*.*._meta";
const LIST_LEGACY: &str = "_template?filter_path=*.index_patterns,*.order";

/// The template of one sink.
pub(super) struct IndexTemplate<'a> {
    cluster: &'a Cluster,
    index: &'a DatedName,
    format: DocumentFormat,
    names: IndexNames,
    /// The pattern with one wildcard for a whole date, which names the template and which versions 1 and 2 have.
    wide_pattern: String,
    /// The template that this one is a copy of.
    original: Option<Value>,
}

impl<'a> IndexTemplate<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        index: &'a DatedName,
        format: DocumentFormat,
        data_stream: bool,
    ) -> IndexTemplate<'a> {
        let names = IndexNames {
            patterns: index.narrow_patterns(),
            today: index.name_at(unix_now()),
            is_data_stream: data_stream,
        };
        IndexTemplate { cluster, index, format, names, wide_pattern: index.pattern(), original: None }
    }

    /// Installs the template, unless it is up to date or the account may only write.
    pub(super) async fn install(&self) -> Result<TemplateReach, RequestError> {
        match self.install_with_permission().await {
            Err(RequestError::Denied { reason }) if is_unprivileged(&reason) => {
                tracing::warn!(
                    "cannot install the index template for {}, so the cluster's own templates apply: {reason}; grant `monitor` \
                     and `manage_index_templates`, or remove `template: true`",
                    self.wide_pattern
                );
                Ok(TemplateReach::All)
            }
            result => result,
        }
    }

    async fn install_with_permission(&self) -> Result<TemplateReach, RequestError> {
        self.write().await?;
        if self.names.today.is_some() || self.format == DocumentFormat::Beats {
            return Ok(TemplateReach::All);
        }

        let mut others = self.list_composable().await?;
        let name = self.choose_name(&others);
        let own = others.extract_if(.., |template| template.name == name).next();
        Ok(match own {
            Some(own) if !own.is_marked => TemplateReach::All,
            own => self.names.reach(own, &others),
        })
    }

    /// Installs the template for the names that have the same field values as `index`.
    pub(super) async fn install_copy(&self, index: &str, reach: &TemplateReach) -> Result<(), RequestError> {
        let names = self.index.with_values_of(index);
        let mut copy = IndexTemplate::new(self.cluster, &names, self.format, self.names.is_data_stream);
        if let TemplateReach::Partial { own: Some((name, _)), .. } = reach {
            copy.original = Some(self.fetch(name).await?).filter(Value::is_object);
        }

        // Other values do not depend on this copy.
        match copy.write().await {
            Err(RequestError::Rejected { reason, .. } | RequestError::Denied { reason }) => {
                // Credentials that fail altogether are an outage, which ends.
                self.list_composable().await?;
                tracing::warn!(
                    "cannot copy the index template for {}, so another applies: {reason}",
                    copy.wide_pattern
                );
                Ok(())
            }
            other => other,
        }
    }

    async fn list_composable(&self) -> Result<Vec<InstalledTemplate>, RequestError> {
        let found = self.list(LIST_COMPOSABLE, true).await?;
        Ok(found["index_templates"].as_array().into_iter().flatten().map(read_composable).collect())
    }

    /// Creates or updates the template.
    async fn write(&self) -> Result<(), RequestError> {
        let legacy = self.list(LIST_LEGACY, false).await?;
        let legacy: Vec<_> = legacy.as_object().into_iter().flatten().map(read_legacy).collect();
        if self.format == DocumentFormat::Beats {
            return self.install_legacy(&legacy, definition::for_beats()).await.map(drop);
        }

        let (product, to) = self.cluster.product().await?;
        let mut others = self.list_composable().await?;
        let name = self.choose_name(&others);
        let own = others.extract_if(.., |template| template.name == name).next();
        if own.as_ref().is_some_and(|own| !own.is_marked) {
            tracing::warn!("{to}: the index template {name} was not created by mcpp and is left unchanged");
            return Ok(());
        }

        others.extend(legacy.iter().filter(|template| !template.is_marked).cloned());
        let placement = self.names.place(&others);
        let desired =
            definition::native(self.format, self.names.is_data_stream, definition::flattened_type(&product));
        if placement == Placement::Legacy && self.names.today.is_some() {
            self.warn_about_rivals(&others);
        }

        match (own, placement) {
            (Some(_), _) => self.update(&name, placement, &legacy, desired).await,
            (None, Placement::Composable(priority)) => {
                if let Some(replaced) = self.names.replaced(&others, priority).next() {
                    tracing::warn!(
                        "the index template {name} replaces {} for this sink's indices; copy any aliases and lifecycle \
                         settings into it, or delete it and remove `template: true`",
                        replaced.name
                    );
                }
                self.create(&name, priority, desired).await
            }
            (None, Placement::Legacy) if self.names.may_be_legacy() => {
                self.install_legacy(&legacy, self.original.clone().unwrap_or(desired)).await.map(drop)
            }
            (None, Placement::Legacy) => Ok(()),
        }
    }

    /// Fetches a list of templates. A server without the API has none, and so has one that refuses an optional list.
    async fn list(&self, path: &str, is_required: bool) -> Result<Value, RequestError> {
        let (reply, to) =
            self.cluster.request(Method::GET, path, |request| request, MAX_RESPONSE_BYTES).await?;
        match reply.check(&to) {
            Ok(()) => Ok(serde_json::from_slice(&reply.body).unwrap_or_default()),
            Err(error) if is_transient(reply.status.as_u16()) || is_required && reply.status != 404 => {
                Err(error)
            }
            Err(_) => Ok(Value::Null),
        }
    }

    fn usual_name(&self) -> String {
        let is_kept = |letter: &char| letter.is_alphanumeric() || "-_".contains(*letter);
        let letters: String = self.wide_pattern.chars().filter(is_kept).collect();
        format!("mcpp-{}", letters.trim_matches('-'))
    }

    /// The usual name, unless the template of a sink with other indices has it.
    fn choose_name(&self, installed: &[InstalledTemplate]) -> String {
        let usual = self.usual_name();
        let distinct = format!("{usual}-{:08x}", xxh3_64(self.names.patterns.join(",").as_bytes()) as u32);

        let is_taken = |template: &InstalledTemplate| {
            template.name == distinct
                || template.name == usual && template.is_marked && !self.serves(template)
        };
        if installed.iter().any(is_taken) { distinct } else { usual }
    }

    /// Whether one of mcpp's templates was installed for this sink's indices.
    fn serves(&self, template: &InstalledTemplate) -> bool {
        match &template.original_patterns {
            Some(original) => *original == self.names.patterns,
            None => covers_all(&template.patterns, &self.names.patterns),
        }
    }

    fn warn_about_rivals(&self, others: &[InstalledTemplate]) {
        let rivals = self.names.rivals(others).filter(|rival| !rival.is_marked);
        let names: Vec<&str> = rivals.map(|rival| rival.name.as_str()).take(5).collect();
        if !names.is_empty() {
            tracing::warn!(
                "the index templates {} also match names like {}, and keep precedence over mcpp's; \
                 start `index` with a name that they do not match",
                names.join(", "),
                self.wide_pattern
            );
        }
    }

    /// Identifies the content of the original, so that a copy is rewritten when that changes.
    fn original_hash(&self) -> Value {
        let content =
            self.original.as_ref().map(|original| json!([original["template"], original["composed_of"]]));
        json!(content.map(|content| format!("{:016x}", xxh3_64(content.to_string().as_bytes()))))
    }

    /// A template for this sink's names with the content of another, which the user may have changed.
    fn derive(&self, other: &Value, desired: &Value) -> Value {
        let mut body = definition::upgrade(other.clone(), desired, self.format);
        body["index_patterns"] = json!(self.names.patterns);
        if self.original.is_some() {
            body["_meta"] = json!({ "copy_of": self.original_hash() });
        }
        body
    }

    /// Sets the patterns and the priority, and records them, so that a user's changes can be recognised.
    fn stamp(&self, template: &mut Value, priority: u64) {
        template["_meta"]["mcpp"] = json!(definition::VERSION);
        template["_meta"]["patterns"] = json!(self.names.patterns);
        template["_meta"]["priority"] = json!(priority);
        template["priority"] = json!(priority);
        if template["index_patterns"] == json!([self.wide_pattern])
            && self.names.patterns != [self.wide_pattern.as_str()]
        {
            template["_meta"]["narrowed_from"] = json!(self.wide_pattern);
            template["index_patterns"] = json!(self.names.patterns);
        }
    }

    /// Fetches a composable template.
    async fn fetch(&self, name: &str) -> Result<Value, RequestError> {
        let found = self.list(&format!("_index_template/{name}"), true).await?;
        Ok(found["index_templates"][0]["index_template"].clone())
    }

    /// Creates the composable template. If the sink shared an earlier version's with the one that has narrowed it, the
    /// user's changes to that one are copied.
    async fn create(&self, name: &str, priority: u64, desired: Value) -> Result<(), RequestError> {
        let usual = self.usual_name();
        let sibling = if name == usual { Value::Null } else { self.fetch(&usual).await? };
        let was_shared = sibling["_meta"]["narrowed_from"] == self.wide_pattern;
        let to_body = |desired: &Value| {
            let source = self.original.as_ref().or(was_shared.then_some(&sibling));
            let mut body = self.derive(source.unwrap_or(desired), desired);
            self.stamp(&mut body, priority);
            body
        };

        match self.put(&format!("_index_template/{name}?create=true"), desired, to_body).await {
            // Another instance was faster.
            Err(RequestError::Rejected { reason, .. }) if reason.contains("already exists") => Ok(()),
            // The events are not at fault: the cluster's settings have to be corrected.
            Err(RequestError::Rejected { reason, .. }) => Err(RequestError::Denied {
                reason: format!("the index template cannot be installed: {reason}"),
            }),
            other => other,
        }
    }

    /// Brings mcpp's composable template up to date. If no priority is low enough, a legacy one replaces it.
    async fn update(
        &self,
        name: &str,
        placement: Placement,
        legacy: &[InstalledTemplate],
        desired: Value,
    ) -> Result<(), RequestError> {
        let path = format!("_index_template/{name}");
        let found = self.fetch(name).await?;
        let Some(version) = found["_meta"]["mcpp"].as_u64() else { return Ok(()) };
        let current = found["priority"].as_u64().unwrap_or(0);
        let assigned = found["_meta"]["priority"].as_u64().unwrap_or(EXACT_PRIORITY);

        let priority = match placement {
            _ if current != assigned => assigned,
            Placement::Composable(priority) => priority,
            Placement::Legacy if self.names.today.is_none() => {
                return self.retire(name, &found, desired).await;
            }
            Placement::Legacy => {
                let upgraded = definition::upgrade(found.clone(), &desired, self.format);
                let is_plain = upgraded["data_stream"].is_null() && upgraded["composed_of"][0].is_null();
                if is_plain && self.names.may_be_legacy() && self.install_legacy(legacy, upgraded).await? {
                    let deleted =
                        self.cluster.request(Method::DELETE, &path, |request| request, SHORT_RESPONSE_LIMIT);
                    return warn_if_refused(name, deleted.await.and_then(|(reply, to)| reply.check(&to)));
                }
                tracing::warn!(
                    "the index template {name} may replace another for names like {}; delete it, or change `index`",
                    self.wide_pattern
                );
                assigned
            }
        };

        let lacks_stream = self.names.is_data_stream && found["data_stream"].is_null();
        let is_copy = found["_meta"]["copy_of"].is_string();
        let original =
            self.original.as_ref().filter(|_| is_copy && found["_meta"]["copy_of"] != self.original_hash());
        let is_outdated = version < definition::VERSION
            || original.is_some()
            || lacks_stream
            || definition::is_for_other_format(&found, self.format);
        if !is_outdated && priority == assigned {
            return Ok(());
        }

        let to_body = |desired: &Value| {
            let mut upgraded = match original {
                Some(original) => self.derive(original, desired),
                None => definition::upgrade(found.clone(), desired, self.format),
            };
            self.stamp(&mut upgraded, priority);
            if current != assigned {
                upgraded["priority"] = json!(current);
            }
            upgraded
        };
        warn_if_refused(name, self.put(&path, desired, to_body).await)
    }

    /// Takes the pattern from a template that cannot rank below its rivals. It remains as the original of the copies.
    async fn retire(&self, name: &str, found: &Value, desired: Value) -> Result<(), RequestError> {
        if found["index_patterns"] == json!([name]) {
            return Ok(());
        }

        let to_body = |desired: &Value| {
            let mut body = definition::upgrade(found.clone(), desired, self.format);
            self.stamp(&mut body, found["priority"].as_u64().unwrap_or(0));
            body["index_patterns"] = json!([name]);
            body
        };
        warn_if_refused(name, self.put(&format!("_index_template/{name}"), desired, to_body).await)
    }

    /// Installs or narrows the legacy template, and returns whether the cluster has it. Fails only if another attempt
    /// may succeed.
    async fn install_legacy(
        &self,
        legacy: &[InstalledTemplate],
        desired: Value,
    ) -> Result<bool, RequestError> {
        let name = self.choose_name(legacy);
        let mut path = format!("_template/{name}");
        let kept = match legacy.iter().find(|template| template.name == name) {
            Some(own) if own.patterns == self.names.patterns => return Ok(true),
            Some(own) if !own.is_marked || own.patterns != [self.wide_pattern.as_str()] => {
                return Ok(own.is_marked);
            }
            Some(_) => Some(self.list(&path, true).await?[&name].clone()).filter(Value::is_object),
            None => None,
        };
        if kept.is_none() {
            path += "?create=true";
        }

        let to_body = |desired: &Value| {
            let mut body = kept.as_ref().unwrap_or(&desired["template"]).clone();
            body["index_patterns"] = json!(self.names.patterns);
            body["order"] = json!(LEGACY_ORDER);
            body
        };
        let (status, written) = self.put_with_status(&path, desired.clone(), to_body).await?;
        let Err(error) = written else { return Ok(true) };

        // Elastic's serverless projects have only composable templates.
        if status == 410 {
            let to_body = |desired: &Value| json!({ "index_patterns": self.names.patterns, "template": desired["template"] });
            return match self.put(&format!("_index_template/{name}?create=true"), desired, to_body).await {
                Err(RequestError::Rejected { reason, .. }) if reason.contains("already exists") => Ok(false),
                written => warn_if_refused(&name, written).map(|()| false),
            };
        }

        // Elasticsearch 8 rejects a legacy template whose patterns overlap those of a composable one.
        let text = error.to_string();
        let is_covered = status == 400 && (text.contains("already exists") || text.contains("composable"));
        if is_transient(status) {
            return Err(error);
        } else if !is_covered {
            tracing::warn!(
                "cannot install the index template {name}: {error}; unless another template covers {}, \
                 terms aggregations on its fields fail; grant `manage_index_templates`",
                self.wide_pattern
            );
        }
        Ok(false)
    }

    async fn put(
        &self,
        path: &str,
        desired: Value,
        to_body: impl Fn(&Value) -> Value,
    ) -> Result<(), RequestError> {
        self.put_with_status(path, desired, to_body).await?.1
    }

    /// Writes the body that `to_body` makes of `desired`, without the parts that the server rejects. Returns the last
    /// response's status and result.
    async fn put_with_status(
        &self,
        path: &str,
        mut desired: Value,
        to_body: impl Fn(&Value) -> Value,
    ) -> Result<(u16, Result<(), RequestError>), RequestError> {
        let mut ignore_malformed = IgnoreMalformed::AllFields;
        loop {
            let mut body = to_body(&desired);
            ignore_malformed.apply(&mut body);
            let put = |request: reqwest::RequestBuilder| {
                request.header(CONTENT_TYPE, "application/json").body(body.to_string())
            };
            let (reply, to) = self.cluster.request(Method::PUT, path, put, SHORT_RESPONSE_LIMIT).await?;

            let rejection = String::from_utf8_lossy(&reply.body);
            if let Some(next) = ignore_malformed.after(&rejection) {
                ignore_malformed = next;
            } else if reply.status != 400 || !definition::remove_unsupported(&mut desired, &rejection) {
                return Ok((reply.status.as_u16(), reply.check(&to)));
            }
        }
    }
}

/// Whether the same request may succeed later, without a change to the account's permissions.
fn is_transient(status: u16) -> bool {
    matches!(status, 401 | 429 | 502..=504)
}

/// Turns a refused change into a warning, because new indices can use the installed template.
fn warn_if_refused(name: &str, result: Result<(), RequestError>) -> Result<(), RequestError> {
    match result {
        Err(RequestError::Rejected { reason, .. } | RequestError::Denied { reason }) => {
            tracing::warn!(
                "cannot update the index template {name}, keeping the installed version: {reason}"
            );
            Ok(())
        }
        other => other,
    }
}

fn read_patterns(list: &Value) -> Option<Vec<String>> {
    Some(list.as_array()?.iter().filter_map(Value::as_str).map(str::to_owned).collect())
}

fn read_composable(entry: &Value) -> InstalledTemplate {
    let template = &entry["index_template"];
    InstalledTemplate {
        name: entry["name"].as_str().unwrap_or_default().to_owned(),
        patterns: read_patterns(&template["index_patterns"]).unwrap_or_default(),
        placement: Placement::Composable(template["priority"].as_u64().unwrap_or(0)),
        is_marked: template["_meta"]["mcpp"].is_u64(),
        original_patterns: read_patterns(&template["_meta"]["patterns"]),
    }
}

fn read_legacy((name, template): (&String, &Value)) -> InstalledTemplate {
    InstalledTemplate {
        name: name.clone(),
        patterns: read_patterns(&template["index_patterns"]).unwrap_or_default(),
        placement: Placement::Legacy,
        is_marked: name.starts_with("mcpp-") && template["order"] == LEGACY_ORDER,
        original_patterns: None,
    }
}
