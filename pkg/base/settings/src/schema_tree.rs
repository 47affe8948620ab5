//! Reads a JSON schema as a tree of settings.

use serde_json::{Map, Value};

/// A key of a block.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    /// The name of the key.
    pub name: &'a str,
    /// The schema of the key, with its description and default.
    pub property: &'a Value,
}

/// A block that a key leads to.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    /// What follows the key in a path: nothing, `[]` for list items, or `.*` for map values.
    pub suffix: &'static str,
    /// The schema of the block.
    pub schema: &'a Value,
}

/// A schema, including the types that it refers to.
#[derive(Clone, Copy, Debug)]
pub struct Tree<'a>(pub &'a Value);

impl<'a> Tree<'a> {
    /// Resolves a `$ref`, also that of an optional value. Returns a schema without one as it is.
    pub fn resolve(self, schema: &'a Value) -> &'a Value {
        let referred = |schema: &'a Value| {
            let name = schema.get("$ref")?.as_str()?.strip_prefix("#/$defs/")?;
            self.0.get("$defs")?.get(name)
        };
        let not_null = |schema: &'a Value| {
            let choices = schema.get("anyOf")?.as_array()?;
            choices
                .iter()
                .find(|choice| choice.get("type").is_none_or(|of| of != "null"))
        };
        let schema = not_null(schema).unwrap_or(schema);
        referred(schema).unwrap_or(schema)
    }

    /// Returns the keys of a block.
    pub fn keys(self, block: &'a Value) -> impl Iterator<Item = Key<'a>> {
        let properties = block.get("properties").and_then(Value::as_object);
        properties
            .into_iter()
            .flatten()
            .map(|(name, property)| Key { name, property })
    }

    /// Returns the block that a key leads to, if it has one.
    pub fn block(self, property: &'a Value) -> Option<Block<'a>> {
        let schema = self.resolve(property);
        let below = [
            ("", Some(schema)),
            ("[]", schema.get("items")),
            (".*", schema.get("additionalProperties")),
        ];
        below.into_iter().find_map(|(suffix, schema)| {
            let schema = self.resolve(schema?);
            let block = Block { suffix, schema };
            schema.get("properties").map(|_| block)
        })
    }

    /// Returns all keys with their dotted paths. A block comes before its keys.
    pub fn all(self) -> Vec<(String, &'a Value)> {
        let mut settings = Vec::new();
        self.below(self.0, "", &mut settings);
        settings
    }

    fn below(self, block: &'a Value, path: &str, settings: &mut Vec<(String, &'a Value)>) {
        for key in self.keys(block) {
            let path = match path {
                "" => key.name.to_owned(),
                path => format!("{path}.{}", key.name),
            };
            settings.push((path.clone(), key.property));
            if let Some(block) = self.block(key.property) {
                self.below(block.schema, &format!("{path}{}", block.suffix), settings);
            }
        }
    }

    /// Describes the type of a value in words.
    pub fn type_in_words(self, property: &'a Value) -> String {
        let schema = self.resolve(property);
        let format = schema.get("format").and_then(Value::as_str);
        if let Some(format @ ("duration" | "size" | "secret")) = format {
            return format.to_owned();
        }
        let choices = self.choices(schema);
        if !choices.is_empty() {
            let names: Vec<_> = choices
                .iter()
                .map(|(name, _)| format!("`{name}`"))
                .collect();
            return names.join(", ");
        }
        match type_of(schema) {
            Some("boolean") => "true or false".to_owned(),
            Some("integer") => "whole number".to_owned(),
            Some("number") => "number".to_owned(),
            Some("string") => "text".to_owned(),
            Some("array") => match schema.get("items") {
                Some(items) => format!("list of: {}", self.type_in_words(items)),
                None => "list".to_owned(),
            },
            Some("object") if schema.get("properties").is_some() => "block".to_owned(),
            Some("object") => match schema.get("additionalProperties") {
                Some(values) => format!("map to: {}", self.type_in_words(values)),
                None => "map".to_owned(),
            },
            _ => "anything".to_owned(),
        }
    }

    /// Returns the accepted values of an enum with their descriptions.
    pub fn choices(self, schema: &'a Value) -> Vec<(&'a str, &'a str)> {
        let schema = match schema.get("items") {
            Some(items) => self.resolve(items),
            None => schema,
        };
        let choices = schema.get("oneOf").and_then(Value::as_array);
        let name = |choice: &'a Value| {
            let described = choice.get("description").and_then(Value::as_str);
            Some((
                choice.get("const")?.as_str()?,
                described.unwrap_or_default(),
            ))
        };
        choices.into_iter().flatten().filter_map(name).collect()
    }
}

/// Returns the description of a key, or else that of its type.
pub fn description<'a>(tree: Tree<'a>, property: &'a Value) -> &'a str {
    let own = property.get("description");
    let of_type = || tree.resolve(property).get("description");
    own.or_else(of_type)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Returns the default as YAML, if there is one.
pub fn default(property: &Value) -> Option<String> {
    let default = property.get("default")?;
    (!default.is_null()).then(|| default.to_string())
}

fn type_of(schema: &Value) -> Option<&str> {
    match schema.get("type")? {
        Value::String(name) => Some(name),
        Value::Array(names) => names
            .iter()
            .filter_map(Value::as_str)
            .find(|name| *name != "null"),
        _ => None,
    }
}

/// Returns the keys of the block at a path for modification.
pub fn block_mut<'a>(schema: &'a mut Value, path: &[&str]) -> Option<&'a mut Map<String, Value>> {
    let mut pointer = String::new();
    for key in path {
        let property = schema.pointer(&format!("{pointer}/properties/{key}"))?;
        // An optional block is the first of two alternatives.
        let property = property.pointer("/anyOf/0").unwrap_or(property);
        let reference = property.get("$ref")?.as_str()?;
        pointer = reference.strip_prefix('#')?.to_owned();
    }
    schema
        .pointer_mut(&format!("{pointer}/properties"))?
        .as_object_mut()
}
