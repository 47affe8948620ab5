//! Colors for series and services. The style sheet has their values for light and dark pages.

use std::collections::HashMap;

use maud::{Markup, html};
use telemetry::Expected as _;

/// The classes of the colors. People with any common color blindness can tell neighbors apart.
const CLASSES: [&str; 8] = ["c0", "c1", "c2", "c3", "c4", "c5", "c6", "c7"];

/// A color for each name, in their order. After the last color they repeat.
#[derive(Debug)]
pub(crate) struct Palette<'a>(HashMap<&'a str, &'static str>);

impl<'a> Palette<'a> {
    pub(crate) fn of(names: impl Iterator<Item = &'a str>) -> Self {
        Self(
            names
                .enumerate()
                .map(|(at, name)| (name, class(at)))
                .collect(),
        )
    }

    /// Returns the class of a name.
    pub(crate) fn class(&self, name: &str) -> &'static str {
        self.0.get(name).expected().unwrap_or(&"c0")
    }

    /// Renders a square with the color of a name.
    pub(crate) fn swatch(&self, name: &str) -> Markup {
        swatch(self.class(name))
    }
}

/// Returns the class of the color at a place.
pub(crate) fn class(place: usize) -> &'static str {
    let class = CLASSES.get(place % CLASSES.len()).expected();
    class.unwrap_or(&"c0")
}

/// Renders a square with the color of a class.
pub(crate) fn swatch(class: &str) -> Markup {
    html! { span.swatch.(class) aria-hidden="true" {} }
}
