//! A macro that defines frozen shapes. Each shape exists twice, as it is stored and as the code works with it; the macro
//! generates the conversions between the two.

/// Defines a frozen shape, and the conversions between it and the type that the code works with.
macro_rules! frozen {
    (struct $frozen:ident of $own:ident { $($field:ident: $type:ty),* $(,)? }) => {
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
                Self { $($field: frozen.$field.into(),)* }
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

/// Converts each item.
pub(super) fn convert_all<T, U: From<T>>(items: impl IntoIterator<Item = T>) -> Vec<U> {
    items.into_iter().map(U::from).collect()
}
