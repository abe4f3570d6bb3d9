use super::super::testing::*;
use super::*;
use crate::base::event::escape::{escape_into, unescape_into};
use crate::base::event::{Column, RecordField};
use proptest::prelude::*;
use serde_json::json;

fn redact(settings: serde_json::Value) -> Stage {
    stage("redact", settings).unwrap()
}

/// Runs one raw line through the stage.
fn line(stage: &Stage, text: &str) -> String {
    let mut batch = batch(&[text]);
    apply(stage, &mut batch);
    alive(&batch).remove(0)
}

/// Secrets are marked with `«` and `»`.
fn marked(text: &str) -> (String, String) {
    let (mut plain, mut masked, mut inside) = (String::new(), String::new(), false);
    for c in text.chars() {
        match c {
            '«' => inside = true,
            '»' => inside = false,
            c => {
                plain.push(c);
                masked.push(if inside { '*' } else { c });
            }
        }
    }
    (plain, masked)
}

const SECRETS: &[&str] = &[
    "Authorization: Bearer «abc.def-123»",
    "authorization=Basic «dXNlcjpwYXNz»",
    "GET /x HTTP/1.1 | Authorization: Digest «username=\"x\"»",
    "curl -H 'Authorization: token «ghx12345»' https://h",
    "sending bearer «a8f5f167f44f4964e6c998dee827110c»",
    "key «sk-proj-abcdefGHIJ1234567890» used",
    "key=«sk-ant-api03-aaaaaaaaBBBBBBBB00001111»",
    "«ghp_abcdefghijklmnopqrstuvwxyz0123456789» and «github_pat_11ABCDEFG0abcdefghijkl_mnop»",
    "id «AKIAIOSFODNN7EXAMPLE», aws_secret_access_key = «wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY»",
    "jwt «eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxMjM0In0.SflKxwRJSMeKKF2QT4fwpM» ok",
    "slack «xoxb-123456789012-abcdefABCDEF» hook https://«hooks.slack.com/services/T000/B000/XXXX1234»",
    "password=«hunter2»",
    r#"{"msg":"\u001b[36mpassword\u001b[0m\u001b[K=«hunter26»"}"#,
    "password=«p@ss,w!rd» next",
    "user=x password=«hunter2», host=y",
    "DB_PASSWORD: «hunter2»",
    "login --password «hunter2» --user x",
    "{\"user\":\"x\",\"password\":\"«hu\\\"nt»\",\"n\":1}",
    "{'password': '«hunter2»', 'a': 1}",
    "payload \"{\\\"api_key\\\":\\\"«k 1»\\\",\\\"a\\\":2}\"",
    "{\"tokens\":5,\"max_tokens\":100,\"credentials\":{\"user\":\"«bob»\",\"pin\":[\"«1»\"]}}",
    "Config { password: \"«hunter2»\", token: Some(\"«abc»\") }",
    "postgres://app:«s3cret»@db:5432/x?sslmode=off",
    "mongodb://app:«a/b»@db/x and https://«0123456789abcdef0123»@github.com/x",
    "https://h/cb?code=1&access_token=«ya29.abc»&x=y",
    "Cookie: «session=abc; theme=dark»",
    "x-api-key: «0a1b2c3d»",
    "password: \"«not closed",
    "-----BEGIN RSA PRIVATE KEY-----\n«MIIEpAIBAAKCAQEA1234»\n«abcdefghijklmnopqrstuvwx»\n-----END RSA PRIVATE KEY-----",
    "-----BEGIN PRIVATE KEY-----\\n«MIIEpAIBAAKCAQEA1234»\\n-----END PRIVATE KEY-----",
    "first\\n«sk-abcdefgh12345678ijkl»\\nnext",
    "token: «deadbeef»",
    "postgres://app:«expired»@db",
    "DB_PWD=«/abc/def» api_key=«/abc/def9»",
    "[(b'cookie', b'«theme=dark; sid=0f3a9c1be24d7765»')]",
    "sending cookie «sid=k3Jd9sLq0Zx7Wm2P»",
    "write command auth([ '«hunter26»' ])",
    "on field 'password': rejected value [«swordfish»]; codes [Pattern]",
    "{<<\"password\">>,<<\"«swordfish»\">>}",
    "could not verify api_key: «my_shared_key»",
    "~ admin_password = \"«swordfish»\" -> \"«hunter26»\"",
    "amqp://bob:«Fox@hole#12»@mq:5672//",
    "psk=\"«our home»\"",
    "pwd:«1.2.3»",
    "password=«this.secret»",
    "login password=«my_pass(»)",
    "could not verify api_key: «my_app_pw»",
    "failed to validate token: «BlueHorse»",
    "secret: «swordfish» is used",
    "password: «rex» was entered",
    "password=«this.is.secret»",
    "password=«string» secret=«hidden»",
    "password='«incorrect»'",
    "jwt secret: «unlimited»",
    "login --token «--dash99x»",
    "ERROR bad config api_key: «qwertyuiop»",
    "ERROR login failed Authorization: Bearer «swordfish»",
    "password=«Swordfish» 550e8400-e29b-41d4-a716-446655440000",
    "password=«my_pass(Zq8v»)",
    "password=«[Zq8v» failed: connection refused",
    "password: «swordfish» {\"service\":\"shop\"}",
    "INFO:root:token:«abc123xyz»",
    "ERROR login failed for bob password: «swordfish» from 10.0.0.1",
    "password: Some(Secret { inner: \"«swordfish»\" })",
    "password=new String(\"«swordfish»\")",
    "password='«sword''fish»' pswd=«x1»",
    "password: <Buffer «70 6c»>",
    "password=b'«hunter2x»' to db",
    "Settings(api_key=ApiKey('«swordfish»'), retries=3)",
    "map[Accept:[*/*] X-Api-Key:[«k7Qw9zR2»] Host:[a]]",
    "credentials: Some((\"«bob»\", \"«swordfish»\")), port: 1",
    "['login', '--password', '«swordfish»', '--user', 'bob']",
    "[(b'host', b'mcp:8000'), (b'x-api-key', b'«hunter26»')]",
    "{\"name\":\"DB_PASSWORD\",\"value\":\"«swordfish»\"}",
    "{\"value\":\"«swordfish»\",\"name\":\"DB_PASSWORD\"}",
    "<user>svc</user><password>«sword fish»</password>",
    "CREATE ROLE report WITH LOGIN PASSWORD '«swordfish»'",
    "INSERT INTO users (name, password) VALUES ('app', '«hunter26»')",
    "1 validation error for Settings\napi_token\n  Input should be a valid integer [type=int_parsing, input_value='«zzTOPsecret123456789»', input_type=str]",
    "db.password\n  String should have at least 12 characters [type=string_too_short, input_value='«sesame»', input_type=str]\nport\n  Input should be a valid integer [type=int_parsing, input_value='eighty', input_type=str]",
    "api_token\n  Field required [type=missing, input_value={'region': 'eu'}, input_type=dict]",
    "the password for bob is «hunter26» now",
    "login failed with password: «swordfish» for bob",
    "Failed to refresh token: «k3Jd9sLq0Zx7Wm2P» was revoked",
    "MAPS_KEY=«0f3a9c1be24d7765» PROJECT_KEY=OPS",
    "Authorization: SSWS «k3Jd9sLq0Zx7Wm2P»",
    "GET /sse?db=postgres%3A%2F%2Fapp%3A«swordfish»%40db%2Forders",
    "{&quot;password&quot;:&quot;«swordfish»&quot;}",
    "open app:«swordfish»@tcp(mysql:3306)/shop",
    "curl -u admin:«swordfish» https://search",
];

const CLEAN: &[&str] = &[
    "listening on http://127.0.0.1:8080/mcp",
    "https://registry/@scope/pkg and http://h:8080/@x",
    "Unexpected token: is not valid",
    "invalid password: incorrect",
    "max_tokens=4096 prompt_tokens: 12 progressToken: 7",
    "{\"progressToken\":7,\"nextPageToken\":\"abc\",\"token_type\":\"bearer\"}",
    "bearer authentication required; basic authentication is off",
    "the password was changed, 3 tokens left",
    "risk-management-for-all-of-you",
    "token == other",
    "Failed to refresh token: connection refused",
    "cannot refresh the access token: ECONNRESET",
    "password=[Filtered] token=[object Object]",
    "connect(password=self.config.password)",
    "    password=self.password,",
    "Failed to refresh token: access_denied",
    "Failed to refresh token: invalid_grant",
    "cannot load credentials: NoCredentialProviders",
    "token: signature is invalid",
    "password: too short",
    "arn:aws:secretsmanager:eu-west-1:123456789012:secret:prod/db-AbCdEf",
    "{\"errors\":{\"password\":[\"is too short\"]}}",
    "cookie maxAge=3600",
    "cannot read password: permission denied",
    "open /run/secrets/token: permission denied",
    "INFO:botocore.credentials:Found credentials in the environment",
    "WWW-Authenticate: Bearer resource_metadata=\"https://h/.well-known\"",
    "{\"required\":[\"user\",\"password\",\"remember\"],\"password\":{\"type\":\"string\"}}",
    "CREATE TABLE users (password varchar(80))",
    "cache hit key=9f86d081884c7d659a2feaa0c55ad015 Idempotency-Key: k3Jd9sLq0Zx7Wm2P",
    "token issued for 550e8400-e29b-41d4-a716-446655440000",
    "usage: login --token <token> --password ${PASSWORD}",
    "api_key = os.environ[\"API_KEY\"]",
    "PWD=/app pass=12 fail=0",
    "docker run -u 1000:1000 shop:1.2-rc1@sha256:0123",
    "password: null, secret: None, token=",
    "mail bob@example.org",
    "C:\\temp\\new\\users",
    "password=********",
    "if pass_count > 3: passed = true; bypass=on",
];

#[test]
fn secrets_are_masked_and_nothing_else() {
    let stage = redact(json!({}));
    for text in SECRETS {
        let (plain, masked) = marked(text);
        assert_eq!(line(&stage, &plain), masked);
    }
    for text in CLEAN {
        assert_eq!(line(&stage, text), *text);
    }
}

#[test]
fn masking_again_changes_nothing() {
    let stage = redact(json!({}));
    for text in SECRETS {
        let once = line(&stage, &marked(text).0);
        let mut batch = batch(&[&once]);
        apply(&stage, &mut batch);
        assert_eq!((alive(&batch).remove(0), batch.counts.redacted), (once, 0), "{text}");
    }
}

#[test]
fn escaped_text_is_searched_unescaped() {
    let stage = redact(json!({}));
    for text in SECRETS {
        let (plain, masked) = marked(text);
        let mut layers = plain.into_bytes();
        for depth in 1..=3 {
            let mut escaped = Vec::new();
            escape_into(&layers, &mut escaped);
            layers = escaped;
            let mut batch = batch(&[&layers]);
            let row = &mut batch.rows[0];
            (row.raw, row.message) = (row.raw.escaped(true), row.message.escaped(true));
            apply(&stage, &mut batch);
            let mut read = batch.text.stored(batch.rows[0].raw).to_vec();
            for _ in 0..depth {
                let mut out = Vec::new();
                unescape_into(&read, &mut out);
                read = out;
            }
            // An escape inside a secret is longer than the character it encodes.
            let stars = |s: &str| s.split(|c| c != '*').map(|run| run.len().min(1)).collect::<Vec<_>>();
            let rest = |s: &str| s.replace('*', "");
            let read = String::from_utf8(read).unwrap();
            assert_eq!(rest(&read), rest(&masked), "{depth} layers");
            assert_eq!(stars(&read), stars(&masked), "{depth} layers of {text}");
        }
    }
}

#[test]
fn letters_written_as_escapes_hide_nothing() {
    let stage = redact(json!({}));
    for (stored, expected) in [
        (r#"{"p\u0061ssword":"hunter2"}"#, r#"{"p\u0061ssword":"*******"}"#),
        (r#"{"u":"http:\/\/a:secret@h\/"}"#, r#"{"u":"http:\/\/a:******@h\/"}"#),
        (r#"{"password":"h\u0075nter"}"#, r#"{"password":"***********"}"#),
    ] {
        assert_eq!(line(&stage, stored), expected);
    }
}

#[test]
fn numbers_stay_numbers_and_json_stays_json() {
    let stage = redact(json!({"patterns": ["4111[0-9]{4}"]}));
    let text = r#"{"password":123456,"o":{"card":41112222,"token":7},"card":41113333,"pin_token":4.5,"x":1}"#;
    let mut batch = json_batch(&[text]);
    apply(&stage, &mut batch);
    assert_eq!(
        alive(&batch),
        [r#"{"password":0.0000,"o":{"card":0.000000,"token":0},"card":0.000000,"pin_token":0.0,"x":1}"#]
    );
    assert_eq!(show_own(&batch, 0), r#"password=0 o={"card":0.000000,"token":0} card=0 pin_token=0 x=1"#);
    serde_json::from_str::<serde_json::Value>(&alive(&batch)[0]).unwrap();
}

#[test]
fn record_fields_and_columns_are_masked_in_both_buffers() {
    let stage = redact(json!({}));
    let mut batch = json_batch(&[r#"{"a":"hunter2 x","n":1}"#]);
    let made = |batch: &mut Batch, text: &str| Cell::Text(batch.text.push(text.as_bytes()));
    let value = made(&mut batch, "hunter2");
    batch.set(0, Field::named("login.password"), value);
    let value = made(&mut batch, "copy of sk-abcdefgh12345678ijkl");
    batch.set(0, Field::LOGGER, value);
    batch.set(0, Field::named("pin.secret"), Cell::Int(4711));
    let object = batch.text.push(br#"{"k":"v","n":[5]}"#);
    let key = batch.text.push(b"credentials");
    let at = batch.pairs.len();
    batch.pairs.push(RecordField { key, value: Cell::Json(object) });
    batch.pairs.swap(at - 1, at);
    batch.rows[0].fields_start += 0;
    batch.rows[0].fields_len += 1;
    apply(&stage, &mut batch);
    assert_eq!(show(&batch, 0, "login.password"), "*******");
    assert_eq!(show(&batch, 0, "logger"), "copy of ***********************");
    assert_eq!(show(&batch, 0, "pin.secret"), "0");
    assert_eq!(show(&batch, 0, "credentials"), r#"{"k":"*","n":[0]}"#);
    assert_eq!(show(&batch, 0, "a"), "******* x", "a copy without its name");
    assert_eq!(alive(&batch), [r#"{"a":"******* x","n":1}"#]);
}

#[test]
fn both_halves_of_a_line_wrapped_secret_are_masked() {
    let stage = redact(json!({}));
    let raw = "INFO  using sk-abcdefgh12345678      server.py:12\n      ijklMNOP90 now";
    let mut batch = batch(&[raw]);
    batch.rows[0].message = batch.text.push(b"using sk-abcdefgh12345678ijklMNOP90 now");
    apply(&stage, &mut batch);
    assert_eq!(show(&batch, 0, "message"), "using ***************************** now");
    assert_eq!(alive(&batch), ["INFO  using *******************      server.py:12\n      ********** now"]);
}

#[test]
fn a_package_version_is_no_address() {
    let rules = SecretPatterns::new(AddressKinds::new(true, false), Vec::new(), &[]);
    let masked = crate::base::masking::mask_with(&rules, "sdk@1.0.0-beta.rc by a@163.com, b@10.0.0.1.nip.io");
    assert_eq!(masked, "sdk@1.0.0-beta.rc by *********, *****************");
}

#[test]
fn email_patterns_and_names_are_masked_if_configured() {
    let stage = redact(
        json!({"email": true, "patterns": ["CUST-[0-9]+", "order (?P<secret>\\d+)"], "names": ["X-Session"]}),
    );
    for text in [
        "mail «bob.b+x@mail.example.org», «CUST-42» order «17» done",
        "x_session=«abc» xsession: «abc» {\"x-session\":\"«abc»\"}",
    ] {
        let (plain, masked) = marked(text);
        assert_eq!(line(&stage, &plain), masked);
    }
}

#[test]
fn patterns_match_each_field_separately() {
    let stage = redact(json!({"patterns": ["^abc$"]}));
    let mut batch = json_batch(&[r#"{"a":"abc","b":"abcd"}"#]);
    apply(&stage, &mut batch);
    assert_eq!(show_own(&batch, 0), "a=*** b=abcd");
}

#[test]
fn json_broken_by_a_pattern_becomes_text() {
    let stage = redact(json!({"patterns": ["k.*end"]}));
    let mut batch = json_batch(&[r#"{"o":{"k":1},"z":2}"#]);
    let line = batch.text.push(br#"{"k":1} end"#);
    batch.rows[0].raw = line;
    batch.pairs[0].value = Cell::Json(line.slice(0, 7));
    apply(&stage, &mut batch);
    assert!(matches!(batch.pairs[0].value, Cell::Text(_)));
}

#[test]
fn another_branch_keeps_its_text() {
    let mut first = batch(&["password=hunter2"]);
    let second = first.clone();
    apply(&redact(json!({})), &mut first);
    assert_eq!(
        (alive(&first), alive(&second)),
        (vec!["password=*******".into()], vec!["password=hunter2".into()])
    );
}

#[test]
fn masked_ranges_are_counted() {
    let mut batch = batch(&["password=a1 token=b2", "x", "secret=c3"]);
    apply(&redact(json!({})), &mut batch);
    assert_eq!(batch.counts.redacted, 3);
}

#[test]
fn configured_constants_are_not_masked() {
    let mut batch = batch(&["x"]);
    let column = Column::All(crate::base::event::Constant::Text("sk-abcdefgh12345678ijkl".into()));
    batch.set_column(Field::named("note"), column);
    apply(&redact(json!({})), &mut batch);
    assert_eq!(show(&batch, 0, "note"), "sk-abcdefgh12345678ijkl");
}

#[test]
fn invalid_settings_are_rejected() {
    for (settings, message) in [
        (json!({"patterns": ["("]}), "not a regular expression: unclosed group"),
        (json!({"patterns": ["x*"]}), "this pattern matches the empty string"),
        (json!({"names": ["-"]}), "`-` is not a valid secret name"),
        (json!({"fields": ["id"]}), "the built-in field `id` cannot be masked"),
        (json!({"fields": ["a"], "with": "hash"}), "a hash needs a key, or anyone could test a guess"),
        (json!({"fields": ["a"], "key": "k"}), "`key` applies only to hashes"),
        (json!({"with": "hash", "key": "k"}), "there is nothing to hash"),
    ] {
        assert_eq!(stage("redact", settings).err().unwrap(), [message]);
    }
}

proptest! {
    #[test]
    fn any_text_keeps_its_length_and_its_validity(
        parts in proptest::collection::vec(
            prop_oneof![
                "\\PC{0,6}",
                Just("password".to_owned()), Just("\":\"".to_owned()), Just("\"".to_owned()), Just("\\".to_owned()),
                Just("\\u0041".to_owned()), Just("token=".to_owned()), Just("://a:".to_owned()), Just("@".to_owned()),
                Just("{".to_owned()), Just("}".to_owned()), Just(" ".to_owned()), Just("\n".to_owned()),
                Just("BEGIN PRIVATE KEY-----".to_owned()), Just("sk-abcdefgh12345678ijkl".to_owned()),
                Just("Authorization: ".to_owned()), Just("[".to_owned()), Just("12".to_owned()), Just(":".to_owned()),
                "(--token|<pwd>|</|key|auth|%22|%C3|&quot;|b'|Some\\(|value|is|é|k3Jd9sLq0Zx7Wm2P)",
            ], 0..16),
        escaped in any::<bool>(),
    ) {
        let text = parts.concat();
        let mut stored = text.clone().into_bytes();
        if escaped {
            stored.clear();
            escape_into(text.as_bytes(), &mut stored);
        }
        let mut batch = batch(&[&stored]);
        let row = &mut batch.rows[0];
        (row.raw, row.message) = (row.raw.escaped(escaped), row.message.escaped(escaped));
        apply(&redact(json!({"email": true, "patterns": ["[a-c]{2}."]})), &mut batch);
        let masked = batch.text.stored(batch.rows[0].raw);
        prop_assert_eq!(masked.len(), stored.len());
        prop_assert!(std::str::from_utf8(masked).is_ok());
        if escaped {
            let json = [b"\"", masked, b"\""].concat();
            prop_assert!(serde_json::from_slice::<String>(&json).is_ok(), "{}", String::from_utf8_lossy(&json));
        }
    }
}

proptest! {
    #[test]
    fn a_patterns_literals_change_no_result(values in prop::collection::vec(r"(CUST-|\\u0043UST-|CU\\u001b\[0mST-7|7|\\n| ){0,4}", 2)) {
        // The second pattern matches nothing here, but has no literal, so every text is searched.
        static STAGES: std::sync::LazyLock<[Stage; 2]> = std::sync::LazyLock::new(|| {
            [json!(["^CUST-7+$"]), json!(["^CUST-7+$", "!"])].map(|patterns| redact(json!({ "patterns": patterns })))
        });
        let [filtered, searched] = STAGES.each_ref().map(|stage| {
            let mut batch = json_batch(&[&format!(r#"{{"a":"{}","b":"{}"}}"#, values[0], values[1])]);
            apply(stage, &mut batch);
            show_own(&batch, 0)
        });
        prop_assert_eq!(filtered, searched);
    }
}

#[test]
fn fresh_secrets_are_masked_as_real_programs_print_them() {
    let stage = redact(json!({}));
    let forms = include_str!("../../../../fixtures/printed-secrets/forms.ndjson");
    let config = ProptestConfig { cases: 10, ..crate::base::lexer::seeded() };
    proptest!(config, |(secret in "[a-zA-Z0-9]{26}[a-z][A-Z]")| {
        for form in forms.lines() {
            let form: serde_json::Value = serde_json::from_str(form).unwrap();
            let text = form["text"].as_str().unwrap().replace("{SECRET}", &secret);
            for printed in [json!({ "log": text }).to_string(), text] {
                let masked = line(&stage, &printed);
                prop_assert!((6..=secret.len()).all(|end| !masked.contains(&secret[end - 6..end])), "{masked}");
            }
        }
    });
}

#[test]
fn a_key_whose_lines_are_records_is_masked_for_any_batches() {
    let body = format!("«{}»", "k3Jd9sLq0Zx7Wm2P".repeat(4));
    let lines =
        ["-----BEGIN EC PRIVATE KEY-----", &body, "ready", "«u7Qa»", "-----END EC PRIVATE KEY-----", "u7Qa"];
    let (plain, masked): (Vec<_>, Vec<_>) =
        lines.iter().map(|text| marked(&format!("10:00:01 INFO {text}"))).unzip();
    for size in 1..=lines.len() {
        let stage = redact(json!({}));
        let found = plain.chunks(size).flat_map(|lines| {
            let mut batch = batch(lines);
            apply(&stage, &mut batch);
            alive(&batch)
        });
        assert_eq!(Vec::from_iter(found), masked);
    }
}

#[test]
fn a_fields_value_is_masked_wherever_it_is_a_whole_word() {
    let mut batch =
        json_batch(&[r#"{"user":{"id":42,"name":"ann"},"paid":1420,"note":"ann (42) at 10:42:07, joanna"}"#]);
    apply(&redact(json!({"fields": ["user.id", "user.name"]})), &mut batch);
    assert_eq!(
        alive(&batch),
        [r#"{"user":{"id":-0,"name":"***"},"paid":1420,"note":"*** (**) at 10:42:07, joanna"}"#]
    );
    assert_eq!(
        show_own(&batch, 0),
        r#"user={"id":-0,"name":"***"} paid=1420 note=*** (**) at 10:42:07, joanna"#
    );
}

#[test]
fn each_value_gets_its_own_keyed_hash_in_every_spelling() {
    // The start of `printf VALUE | openssl dgst -sha256 -hmac k`.
    let [mail, user, first, second] =
        ["59abf5ed32ecd348", "7955074f51169f1f", "13f1e003eeaa35c2", "ce886bba6d2ec1da"];
    let settings = json!({"fields": ["mail", "user_key"], "patterns": ["C-[0-9]+"], "email": true, "with": "hash", "key": "k"});
    let record =
        json!({"mail": "a@b.org", "user_key": 42, "note": "C-1 C-2 ?to=a%40b.org", "password": "xC-1x"});
    let mut batch = json_batch(&[&record.to_string()]);
    apply(&redact(settings), &mut batch);

    let expected = json!({"mail": mail, "user_key": user, "note": format!("{first} {second} ?to={mail}"), "password": "*****"});
    assert_eq!(alive(&batch), [expected.to_string()]);
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(show(&batch, 0, name), value.as_str().unwrap());
    }
}

#[test]
fn a_chosen_value_exposes_no_secret() {
    let mut batch = json_batch(&[r#"{"u":"api","note":"api_key=swordfish"}"#]);
    apply(&redact(json!({"fields": ["u"]})), &mut batch);
    assert_eq!(show_own(&batch, 0), "u=*** note=***_key=*********");

    let mut batch = json_batch(&[r#"{"u":"swordfish","note":"mysql -pswordfish"}"#]);
    apply(&redact(json!({"fields": ["u"]})), &mut batch);
    assert_eq!(show_own(&batch, 0), "u=********* note=mysql -p*********");
}

#[test]
fn no_text_in_a_json_string_changes_the_other_fields() {
    let stages = [json!({}), json!({"fields": ["a"]}), json!({"fields": ["a"], "with": "hash", "key": "k"})]
        .map(redact);
    let text = r#"(password[=:]|token=|<pwd>|Cookie: |Authorization: Digest |mysql -p|Foo|42|%2[278]|%5B|[-(\[\]{,'"\\ \n]){1,6}"#;
    proptest!(crate::base::lexer::seeded(), |(user in "42|null|-|z|Foo", text in text)| {
        for stage in &stages {
            let others = json!({"n": -42, "x": 0.42, "y": null, "z": "keep</b>"});
            let mut batch = json_batch(&[&json!({"a": user, "b": text, "others": others}).to_string()]);
            apply(stage, &mut batch);
            let masked: serde_json::Value = serde_json::from_str(&alive(&batch)[0]).unwrap();
            prop_assert_eq!(&masked["others"], &others);
        }
    });
}

#[test]
fn cells_and_pairs_are_masked_in_their_line_and_nothing_else() {
    let csv = json!({ "csv": ["name", "password", "n"] });
    let pairs = json!({ "pairs": { "separator": "|", "assign": ":" }, "multiline": "off" });
    for (format, text) in [
        (&csv, "«bob», «ab1»,7"),
        (&csv, r#""«Ann ""Al"", Lee»","«sw""ordfish»",7"#),
        (&pairs, "token:«abc123»|status:500|msg:failed"),
    ] {
        let (plain, masked) = marked(text);
        let mut batch = batch(&[plain]);
        apply(&stage("parse", format.clone()).unwrap(), &mut batch);
        apply(&redact(json!({ "fields": ["name"] })), &mut batch);
        assert_eq!(alive(&batch), [masked]);
    }
}

#[test]
fn a_field_beside_the_line_is_masked_whatever_the_rows_before_it_had_in_its_place() {
    let envelopes = [
        (r#"{"note":"hunter22"}"#, "hunter22"),
        (r#"{"note":"hunter22"}"#, "hunter22"),
        (r#"{"password":"hunter22"}"#, "********"),
        (r#"{"password":"hunter22"}"#, "********"),
        (r#"{"note":"all quiet"}"#, "all quiet"),
        (r#"{"note":"pwd=ab12c"}"#, "pwd=*****"),
    ];
    let mut batch = batch(&["x"; 6]);
    for (row, (envelope, _)) in envelopes.iter().enumerate() {
        let fields = batch.store_members(envelope.as_bytes());
        batch.rows[row].fields_start = batch.pairs.len() as u32;
        batch.rows[row].fields_len = 1;
        batch.pairs.extend(fields);
    }

    apply(&redact(json!({})), &mut batch);

    for (field, (_, expected)) in batch.pairs.iter().zip(envelopes) {
        assert_eq!(batch.cell_value(field.value), crate::base::event::Value::Escaped(expected.as_bytes()));
    }
}

#[test]
fn keys_that_masking_makes_equal_are_numbered_within_their_object() {
    let line = r#"{"id-1":1,"id-2":2,"a":[{"id-3":"}","o":{"id-4":{}},"id-5":""},{"id-6":6}],"****#2":7}"#;
    let mut batch = json_batch(&[line]);
    apply(&redact(json!({ "patterns": ["id-[0-9]"] })), &mut batch);

    let nested = r#"[{"****#2":"}","o":{"****":{}},"****":""},{"****":6}]"#;
    assert_eq!(show_own(&batch, 0), format!("****#3=1 ****=2 a={nested} ****#2=7"));
}

#[test]
fn a_numbered_key_still_names_a_secret() {
    let mut batch = json_batch(&[r#"{"ann_pin":"1234x","bob_pin":"5678y"}"#]);
    apply(&redact(json!({ "patterns": ["ann|bob"] })), &mut batch);
    apply(&redact(json!({ "names": ["pin"] })), &mut batch);
    assert_eq!(show_own(&batch, 0), "***#2_pin=***** ***_pin=*****");
}

#[test]
fn keys_are_numbered_whatever_their_escapes_and_after_the_chosen_values() {
    let mut batch = json_batch(&[r#"{"a/ aa@x.org":7,"a\/ bb@x.org":8,"uid":2}"#]);
    apply(&redact(json!({ "email": true, "fields": ["uid"] })), &mut batch);
    assert_eq!(show_own(&batch, 0), "a/ ********#2=7 a/ ********=8 uid=0");
}

#[test]
fn a_chosen_field_is_masked_although_its_name_has_a_secret() {
    let mut batch = json_batch(&[r#"{"password":"postgres","postgres_user":"ann"}"#]);
    apply(&redact(json!({ "fields": ["postgres_user"] })), &mut batch);
    assert_eq!(show_own(&batch, 0), "password=******** ********_user=***");
}

#[test]
fn keys_are_numbered_whatever_masking_leaves_of_a_chosen_value() {
    for (user, masked) in [("ann", "***"), ("cc@x.org", "********"), ("<cc@x.org>", "<********>")] {
        let mut batch = json_batch(&[&format!(r#"{{"user":"{user}","aa@x.org":1,"bb@x.org":2}}"#)]);
        apply(&redact(json!({ "email": true, "fields": ["user"] })), &mut batch);

        assert_eq!(show_own(&batch, 0), format!("user={masked} ********#2=1 ********=2"));
        assert_eq!(batch.counts.redacted, 3, "{user}");
    }
}

#[test]
fn fields_that_parse_has_copied_are_masked_like_those_in_the_line() {
    let members =
        r#""msg":"x","password":"Zq9xKK77","sess_Zq9xKK77":1,"name":"DB_PASSWORD","value":["Zq9y",4711]"#;
    for last in [r#""k":1"#, r#""\u006b":1"#, r#""k":1,"n":NaN"#] {
        let mut batch = batch(&[format!("{{{members},{last}}}")]);
        apply(&stage("parse", json!("auto")).unwrap(), &mut batch);
        apply(&redact(json!({})), &mut batch);

        let expected = r#"password=******** sess_********=1 name=DB_PASSWORD value=["****",0.00] k=1"#;
        assert_eq!(show_own(&batch, 0), expected, "{last}");
    }
}

/// Objects and lists whose keys are addresses, and whose other values are `true`.
fn keyed_by_addresses() -> impl Strategy<Value = serde_json::Value> {
    Just(json!(true)).prop_recursive(4, 40, 5, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(serde_json::Value::from),
            prop::collection::btree_map("[a-c]{2,3}@x\\.org", inner, 0..5).prop_map(|members| json!(members)),
        ]
    })
}

proptest! {
    #[test]
    fn another_parser_finds_every_value_beside_masked_keys(value in keyed_by_addresses(), is_chosen: bool) {
        let line = json!({ "all": [value], "users": ["aa@x.org", "ab@x.org", "ba@x.org"] }).to_string();
        let settings = if is_chosen { json!({ "fields": ["users"] }) } else { json!({ "email": true }) };
        let mut batch = json_batch(&[&line]);
        apply(&redact(settings), &mut batch);

        let read = serde_json::from_str::<serde_json::Value>(&show(&batch, 0, "all")).unwrap().to_string();
        prop_assert_eq!(read.matches("true").count(), line.matches("true").count(), "{}", read);
        prop_assert!(!read.contains("\"aa@x.org"), "{}", read);
    }
}
