//! Renames objects and schemas. Ids, contents and running subscriptions are not affected.

use crate::control::Control;
use crate::error::{SimError, SqlError, quoted};
use crate::object::{Kind, Name, Object};
use crate::session::Session;
use crate::world::World;

impl World {
    /// Changes the last part of an object's name. Returns the new name as an error if it is taken.
    fn rename(&self, object: &Object, item: &str) -> Result<(), Name> {
        let mut inner = self.inner();
        let name = Name {
            item: item.to_owned(),
            ..object.name()
        };
        if inner.find(&name).is_some() {
            return Err(name);
        }
        object.set_name(name);
        self.catalog_changed(&mut inner);
        Ok(())
    }
}

impl Session {
    pub(crate) fn rename(&self, kind: Kind, name: &[String], to: &str) -> Result<String, SqlError> {
        let object = self.resolve(name)?;
        if object.kind != kind {
            let item = quoted(&object.name().item);
            let is = object.kind.keyword();
            return Err(SqlError::new("42809", format!("{item} is a {is}")));
        }
        self.world
            .rename(&object, to)
            .map_err(|_| SqlError::new("42710", format!("catalog item '{to}' already exists")))?;
        Ok(format!("ALTER {}", kind.keyword()))
    }

    pub(crate) fn rename_schema(&self, schema: &[String], to: &str) -> Result<String, SqlError> {
        let (database, schema) = self.schema_name(schema);
        let mut inner = self.world.inner();
        let find = |name: &str| {
            let mut schemas = inner.schemas.iter();
            schemas.position(|known| known.0 == database && known.1 == name)
        };
        let at = find(&schema)
            .ok_or_else(|| SqlError::new("3F000", format!("unknown schema '{schema}'")))?;
        if find(to).is_some() {
            let text = format!("schema '{to}' already exists");
            return Err(SqlError::new("42P06", text));
        }
        to.clone_into(&mut inner.schemas[at].1);
        for object in &inner.objects {
            let name = object.name();
            if name.database == database && name.schema == schema {
                object.move_to_schema(to);
            }
        }
        self.world.catalog_changed(&mut inner);
        Ok("ALTER SCHEMA".to_owned())
    }
}

/// Changes of names.
impl Control {
    /// Does `ALTER .. name RENAME TO item`. The object stays in its schema.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`]; [`SimError::Exists`] if the new name is taken.
    pub fn rename(&self, name: &str, item: &str) -> Result<(), SimError> {
        let object = self.object(name)?;
        let renamed = self.world.rename(&object, item);
        renamed.map_err(|name| SimError::Exists(name.to_string()))
    }

    /// Exchanges the names of two objects at one timestamp, like a transaction of renames.
    ///
    /// # Errors
    /// [`SimError::UnknownObject`].
    pub fn swap_objects(&self, a: &str, b: &str) -> Result<(), SimError> {
        let a = self.object(a)?;
        let b = self.object(b)?;
        let mut inner = self.world.inner();
        let names = (a.name(), b.name());
        a.set_name(names.1);
        b.set_name(names.0);
        self.world.catalog_changed(&mut inner);
        Ok(())
    }
}
