//! Parses the documents of a query into a table, so that an attribute's name is stored and looked up
//! once for each page instead of once for each document.

use std::fmt;

use serde::de::{DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

#[derive(Default)]
pub(super) struct DocumentTable {
    /// The attributes that any document has, including `id`.
    pub names: Vec<String>,
    pub documents: Vec<Document>,
}

impl DocumentTable {
    pub fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| known == name)
    }
}

/// The values of a document, by the [position](DocumentTable::position) of their names.
pub(super) struct Document(Vec<Option<Value>>);

impl Document {
    pub fn get(&self, position: Option<usize>) -> Option<&Value> {
        self.0.get(position?)?.as_ref()
    }

    pub fn take(&mut self, position: Option<usize>) -> Option<Value> {
        self.0.get_mut(position?)?.take()
    }
}

impl<'de> Deserialize<'de> for DocumentTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for DocumentTable {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array of documents")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<Self, A::Error> {
        while let Some(document) = array.next_element_seed(DocumentSeed(&mut self.names))? {
            self.documents.push(document);
        }
        Ok(self)
    }
}

/// Parses a document, and adds its new attributes to the names.
struct DocumentSeed<'a>(&'a mut Vec<String>);

impl<'de> DeserializeSeed<'de> for DocumentSeed<'_> {
    type Value = Document;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Document, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for DocumentSeed<'_> {
    type Value = Document;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a document")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Document, A::Error> {
        let names = self.0;
        let mut expected = 0;
        let mut values = Vec::with_capacity(names.len());
        while let Some(position) = object.next_key_seed(NameSeed { names, expected })? {
            values.resize_with(names.len(), || None);
            values[position] = Some(object.next_value()?);
            expected = position + 1;
        }
        Ok(Document(values))
    }
}

/// Parses a name into its position.
struct NameSeed<'a> {
    names: &'a mut Vec<String>,
    /// Where the search begins, because documents usually list their attributes in the same order.
    expected: usize,
}

impl<'de> DeserializeSeed<'de> for NameSeed<'_> {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<usize, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for NameSeed<'_> {
    type Value = usize;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the name of an attribute")
    }

    fn visit_str<E>(self, name: &str) -> Result<usize, E> {
        let mut positions = (self.expected..self.names.len()).chain(0..self.expected);
        let known = positions.find(|at| self.names[*at] == name);
        Ok(known.unwrap_or_else(|| {
            self.names.push(name.to_owned());
            self.names.len() - 1
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_may_be_missing_escaped_or_in_any_order() -> serde_json::Result<()> {
        let json = r#"[{"id":1,"b":null},{},{"c\"":[2],"b":"x","id":2},{"\u0062":3}]"#;
        let table: DocumentTable = serde_json::from_str(json)?;
        let expected: Vec<Value> = serde_json::from_str(json)?;
        assert_eq!(table.documents.len(), expected.len());
        for (document, expected) in table.documents.iter().zip(expected) {
            for name in ["id", "b", "c\"", "other"] {
                assert_eq!(document.get(table.position(name)), expected.get(name));
            }
        }
        Ok(())
    }
}
