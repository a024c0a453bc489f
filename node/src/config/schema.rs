//! The table of settings: one entry declares the field, its type, its default and its description, so that
//! reading, `config default` and `config show` cannot disagree.

use std::collections::BTreeMap;

use super::Effective;
use super::error::{Diagnostics, Problem, Source};
use super::value::{Raw, Setting, ValueKind};

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct SettingSpec {
    /// Its section.
    pub section: &'static str,
    /// Its name in the section.
    pub name: &'static str,
    /// Its description; one string per line.
    pub doc: &'static [&'static str],
    /// Its default, as written in the environment; empty for none.
    pub default: &'static str,
    /// Its short name in the environment, if it has one.
    pub env: Option<&'static str>,
    /// How it is written in the file.
    pub form: ValueKind,
    /// Whether it is secret: never shown, and may be given by `NAME_FILE`.
    pub secret: bool,
    /// Whether it names a file or a folder.
    pub is_path: bool,
    /// Whether a running node applies a change when it reloads its settings. Other settings need a restart.
    pub reload: bool,
}

impl SettingSpec {
    /// `section.key`.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{}.{}", self.section, self.name)
    }
}

/// Reads typed values from the merged layers and collects the problems.
pub(super) struct Reader<'a> {
    values: &'a BTreeMap<String, Effective>,
    diagnostics: &'a mut Diagnostics,
}

impl<'a> Reader<'a> {
    pub(super) const fn new(
        values: &'a BTreeMap<String, Effective>,
        diagnostics: &'a mut Diagnostics,
    ) -> Self {
        Self { values, diagnostics }
    }

    /// The value of one setting. An invalid one is recorded as a problem, and its default takes its place, so
    /// that the rest can still be checked.
    pub(super) fn take<T: Setting>(&mut self, section: &str, name: &str, default: &str) -> Option<T> {
        let path = format!("{section}.{name}");
        if let Some(Effective { raw, source }) = self.values.get(&path) {
            match T::parse(raw) {
                Ok(value) => return Some(value),
                Err(detail) => self.diagnostics.problems.push(Problem::new(&path, source.clone(), detail)),
            }
        }
        let parsed = T::parse(&Raw::Text(default.to_owned()));
        parsed
            .map_err(|detail| self.diagnostics.problems.push(Problem::new(path, Source::Default, detail)))
            .ok()
    }
}

/// Declares the sections of the configuration. A section within another one is declared by its full name:
/// `in "raft.tls"`.
///
/// `reload` before a default marks a setting that can change while a node runs. Use it only if everything
/// that reads the setting follows the node's `Settings`, and if no check relates it to a setting that needs a
/// restart.
macro_rules! settings {
    ($(
        $(#[doc = $section_doc:literal])*
        $section:ident $(in $path:literal)?: $Section:ident {
            $($(#[doc = $doc:literal])* $key:ident: $type:ty = $($reload:ident)? $default:literal $(as $env:literal)?,)*
        }
    )*) => {
        $(
            $(#[doc = $section_doc])*
            #[derive(Clone, Debug)]
            pub struct $Section {
                $($(#[doc = $doc])* pub $key: $type,)*
            }

            impl $Section {
                const NAME: &'static str = settings!(@name $section $($path)?);

                fn read(reader: &mut $crate::config::schema::Reader<'_>) -> Option<Self> {
                    $(let $key = reader.take::<$type>(Self::NAME, stringify!($key), $default);)*
                    Some(Self { $($key: $key?,)* })
                }

                fn take_over(&mut self, newer: &Self, differing: &mut Vec<(&'static str, &'static str)>) {
                    $(if self.$key != newer.$key {
                        settings!(@take_over self.$key, newer.$key $(, $reload)?);
                        differing.push((Self::NAME, stringify!($key)));
                    })*
                }
            }
        )*

        /// All settings of a node.
        #[derive(Clone, Debug)]
        pub struct Config {
            $($(#[doc = $section_doc])* pub $section: $Section,)*
        }

        impl Config {
            /// Reads every section, even after a mistake, so that all mistakes are reported. `None` only if a
            /// default is invalid.
            pub(super) fn read(reader: &mut $crate::config::schema::Reader<'_>) -> Option<Self> {
                $(let $section = $Section::read(reader);)*
                Some(Self { $($section: $section?,)* })
            }

            /// Applies those changes in `newer` that need no restart. Returns section and key of every
            /// difference.
            pub fn take_over(&mut self, newer: &Self) -> Vec<(&'static str, &'static str)> {
                let mut differing = Vec::new();
                $(self.$section.take_over(&newer.$section, &mut differing);)*
                differing
            }
        }

        /// The sections in order, each with its description.
        pub const SECTIONS: &[(&str, &[&str])] = &[
            $(($Section::NAME, &[$($section_doc),*]),)*
        ];

        /// Every setting, section by section.
        pub const KEYS: &[$crate::config::SettingSpec] = &[
            $($($crate::config::SettingSpec {
                section: $Section::NAME,
                name: stringify!($key),
                doc: &[$($doc),*],
                default: $default,
                env: settings!(@env $($env)?),
                form: <$type as $crate::config::Setting>::FORM,
                secret: <$type as $crate::config::Setting>::SECRET,
                is_path: <$type as $crate::config::Setting>::PATH,
                reload: settings!(@reload $($reload)?),
            },)*)*
        ];
    };
    (@name $section:ident $path:literal) => { $path };
    (@name $section:ident) => { stringify!($section) };
    (@take_over $old:expr, $new:expr, reload) => { $old = $new.clone() };
    (@take_over $old:expr, $new:expr) => {};
    (@reload reload) => { true };
    (@reload) => { false };
    (@env $env:literal) => { Some($env) };
    (@env) => { None };
}

pub(super) use settings;
