//! The catalog's answers about single JSON records, for the inputs that `parse` unwraps as they arrive.

use super::ExportOptions;
use super::fields::Fields;
use super::layouts::{CATALOG, Layout, Part};
use super::record::RecordSplitter;
use crate::event::Origin;

/// The records of a listed layout in which each document is a record.
pub(crate) struct ListedRecords {
    layout: &'static Layout,
    splitter: RecordSplitter<'static>,
}

impl ListedRecords {
    /// Finds the layout of a record.
    pub(crate) fn like(record: &[u8]) -> Option<ListedRecords> {
        let fields = Fields::parse(str::from_utf8(record).ok()?)?;
        let layout = CATALOG
            .layouts
            .iter()
            .find(|layout| layout.json.as_deref() == Some("") && layout.fits(&fields))?;
        Some(ListedRecords { layout, splitter: RecordSplitter::new(layout, &ExportOptions::default()) })
    }

    /// The first of the line's paths that passes a test.
    pub(crate) fn line_field(&self, has: impl Fn(&str) -> bool) -> Option<String> {
        self.find(Part::Line, has)
    }

    /// The origin that the record has in an export.
    pub(crate) fn origin_of(&mut self, record: &[u8]) -> Option<Origin> {
        self.splitter.origin_of(Fields::parse(str::from_utf8(record).ok()?)?)
    }

    fn find(&self, part: Part, has: impl Fn(&str) -> bool) -> Option<String> {
        let paths_of = |name: &'static str| {
            let inside = self.layout.inside.iter().map(move |object| format!("{object}.{name}"));
            std::iter::once(name.to_owned()).chain(inside)
        };
        self.layout.names(part).flat_map(paths_of).find(|path| has(path))
    }
}

/// The paths of the fields that say where a line is from.
pub(crate) struct OriginFields {
    pub server: Option<String>,
    pub container: Option<String>,
    pub stream: Option<String>,
}

impl OriginFields {
    /// Takes the first of the usual names that passes a test, for each.
    pub(crate) fn find(listed: Option<&ListedRecords>, has: impl Fn(&str) -> bool) -> OriginFields {
        let find = |part| match listed {
            Some(listed) => listed.find(part, &has),
            None => CATALOG.names_of(part).find(|name| has(name)).map(str::to_owned),
        };
        OriginFields {
            server: find(Part::Server),
            container: find(Part::Container),
            stream: find(Part::Stream),
        }
    }
}
