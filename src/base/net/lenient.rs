//! Lenient deserializers: a field that is null or of an unexpected type gets its default.
//!
//! Container engines differ and may be newer than mcpp. One unexpected field must not hide all containers.

use serde::{Deserialize, Deserializer};
use serde_with::{As, DefaultOnError, Map};

/// Any type, such as a boolean or a struct.
pub(crate) fn value<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    As::<DefaultOnError>::deserialize(from)
}

/// A non-empty string.
pub(crate) fn text<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    value(from).map(|text: Option<String>| text.filter(|text| !text.is_empty()))
}

/// An integer, also one written as a float. Saturates.
pub(crate) fn number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    let number: Option<serde_json::Number> = value(from)?;
    Ok(number.and_then(|number| number.as_i64().or(number.as_f64().map(|float| float as i64))))
}

/// An array whose elements are lenient too.
pub(crate) fn list<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    As::<DefaultOnError<Vec<DefaultOnError>>>::deserialize(from)
}

/// The non-empty strings of an array.
pub(crate) fn texts<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    list(from).map(|texts: Vec<String>| texts.into_iter().filter(|text| !text.is_empty()).collect())
}

/// The members of an object in their written order, with lenient values.
pub(crate) fn pairs<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<Vec<(String, T)>, D::Error> {
    As::<DefaultOnError<Map<serde_with::Same, DefaultOnError>>>::deserialize(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Inner {
        #[serde(deserialize_with = "number")]
        n: Option<i64>,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct All {
        #[serde(deserialize_with = "text")]
        t: Option<String>,
        #[serde(deserialize_with = "value")]
        f: Option<bool>,
        #[serde(deserialize_with = "value")]
        o: Inner,
        #[serde(deserialize_with = "list")]
        l: Vec<Inner>,
        #[serde(deserialize_with = "texts")]
        s: Vec<String>,
        #[serde(deserialize_with = "pairs")]
        p: Vec<(String, String)>,
        #[serde(deserialize_with = "pairs")]
        k: Vec<(String, Inner)>,
    }

    #[test]
    fn expected_types_are_read() {
        let all: All = serde_json::from_str(
            r#"{"t":"x","f":true,"o":{"n":3},"l":[{"n":1},{"n":2.0}],"s":["a","b"],"p":{"a":"1"},"k":{"b":null,"a":{"n":4}},"new":[{}]}"#,
        )
        .unwrap();
        assert_eq!((all.t.as_deref(), all.f, all.o.n), (Some("x"), Some(true), Some(3)));
        assert_eq!(all.l, [Inner { n: Some(1) }, Inner { n: Some(2) }]);
        assert_eq!(all.s, ["a", "b"]);
        assert_eq!(all.k, [("b".to_owned(), Inner { n: None }), ("a".to_owned(), Inner { n: Some(4) })]);
        assert_eq!(all.p, [("a".to_owned(), "1".to_owned())]);
    }

    #[test]
    fn a_field_of_any_other_type_is_its_default() {
        for odd in
            ["null", "true", "-1", "18446744073709551615", "1e400", "\"\"", "[[{}],1]", "{\"a\":{\"b\":[]}}"]
        {
            for key in ["t", "f", "o", "l", "s", "p", "k"] {
                let text = format!(r#"{{"{key}":{odd},"z":1}}"#);
                // serde_json rejects a number that overflows a float.
                let read: Result<All, _> = serde_json::from_str(&text);
                assert!(read.is_ok() || odd == "1e400", "{text}: {read:?}");
            }
        }
        let all: All = serde_json::from_str(r#"{"l":[1,{"n":"x"},null],"s":[1,"a"],"p":{"a":1}}"#).unwrap();
        assert_eq!(all.l.len(), 3);
        assert_eq!((all.s, all.p), (vec!["a".to_owned()], vec![("a".to_owned(), String::new())]));
    }
}
