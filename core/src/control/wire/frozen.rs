//! A macro that defines frozen shapes. Each shape exists twice, as it is stored and as the code works with
//! it; the macro generates the conversions between the two.

use serde::{Deserialize, Serialize};

/// Defines a frozen shape, and the conversions between it and the type that the code works with. The fields
/// after `without` are newer than the shape, and are read as their defaults.
macro_rules! frozen {
    (struct $frozen:ident of $own:ident { $($field:ident: $type:ty),* $(,)? } $(without { $($newer:ident),* })?) => {
        #[derive(Serialize, Deserialize)]
        pub(super) struct $frozen {
            $($field: $type,)*
        }

        impl From<$own> for $frozen {
            fn from(own: $own) -> Self {
                Self { $($field: own.$field.into(),)* }
            }
        }

        impl From<$frozen> for $own {
            fn from(frozen: $frozen) -> Self {
                Self { $($field: frozen.$field.into(),)* $($($newer: Default::default(),)*)? }
            }
        }
    };
    (enum $frozen:ident of $own:ident { $($variant:ident { $($field:ident: $type:ty),* }),* $(,)? }) => {
        #[derive(Serialize, Deserialize)]
        pub(super) enum $frozen {
            $($variant { $($field: $type),* },)*
        }

        impl From<$own> for $frozen {
            fn from(own: $own) -> Self {
                match own {
                    $($own::$variant { $($field),* } => Self::$variant { $($field: $field.into()),* },)*
                }
            }
        }

        impl From<$frozen> for $own {
            fn from(frozen: $frozen) -> Self {
                match frozen {
                    $($frozen::$variant { $($field),* } => Self::$variant { $($field: $field.into()),* },)*
                }
            }
        }
    };
}

pub(super) use frozen;

/// Defines the conversions between a frozen shape and an `Arc` of the type that the code works with.
macro_rules! frozen_arc {
    ($frozen:ident of $own:ident) => {
        impl From<Arc<$own>> for $frozen {
            fn from(own: Arc<$own>) -> Self {
                Arc::unwrap_or_clone(own).into()
            }
        }

        impl From<$frozen> for Arc<$own> {
            fn from(frozen: $frozen) -> Self {
                Self::new(frozen.into())
            }
        }
    };
}

pub(super) use frozen_arc;

/// An optional frozen shape, as a field in [`frozen`].
#[derive(Serialize, Deserialize)]
pub(super) struct Optional<F>(Option<F>);

impl<T: Into<F>, F> From<Option<T>> for Optional<F> {
    fn from(own: Option<T>) -> Self {
        Self(own.map(Into::into))
    }
}

impl<F> Optional<F> {
    /// The reverse. `From` would conflict with the standard conversion of a value into `Some`.
    pub(super) fn into<T: From<F>>(self) -> Option<T> {
        self.0.map(T::from)
    }
}

/// A list of frozen shapes, as a field in [`frozen`].
#[derive(Serialize, Deserialize)]
pub(super) struct List<F>(Vec<F>);

impl<T, F: From<T>> From<Vec<T>> for List<F> {
    fn from(own: Vec<T>) -> Self {
        Self(convert_all(own))
    }
}

impl<T: From<F>, F> From<List<F>> for Vec<T> {
    fn from(frozen: List<F>) -> Self {
        convert_all(frozen.0)
    }
}

/// Converts each item.
pub(super) fn convert_all<T, U: From<T>>(items: impl IntoIterator<Item = T>) -> Vec<U> {
    items.into_iter().map(U::from).collect()
}
