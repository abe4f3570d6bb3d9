//! Structs whose default values stand beside their fields.

/// Declares a struct and its `Default`. A field without `= VALUE` has the default of its type.
macro_rules! with_defaults {
    (@value) => { Default::default() };
    (@value $default:expr) => { $default };
    (
        $(#[$outer:meta])*
        pub struct $name:ident {
            $($(#[$attribute:meta])* $visibility:vis $field:ident: $type:ty $(= $default:expr)?,)*
        }
    ) => {
        $(#[$outer])*
        pub struct $name {
            $($(#[$attribute])* $visibility $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                $name { $($field: with_defaults!(@value $($default)?),)* }
            }
        }
    };
}
pub(super) use with_defaults;
