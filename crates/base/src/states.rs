//! Declares the enums that Postgres and the admin API hold as text, such as the states of a job.

/// Declares an enum with the text of each variant. It converts to and from JSON and a text column.
///
/// During a rolling upgrade, a newer gateway may store or send a text that this release does not know. Such a text
/// becomes the variant `Unknown` and is passed on unchanged, so that it does not fail a whole list.
#[macro_export]
macro_rules! states {
    ($(#[$about:meta])* enum $name:ident { $($(#[$says:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(from = "String", into = "String")]
        #[allow(unreachable_pub, reason = "some are used in other crates")]
        pub enum $name {
            $($(#[$says])* $variant,)+
            Unknown(String),
        }

        #[allow(dead_code, unreachable_pub, reason = "not every enum is used in every way")]
        impl $name {
            /// The texts of the known variants.
            pub const NAMES: &[&str] = &[$($text),+];

            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Unknown(text) => text,
                }
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                match text.as_str() {
                    $($text => Self::$variant,)+
                    _ => Self::Unknown(text),
                }
            }
        }

        impl From<$name> for String {
            fn from(state: $name) -> Self {
                state.as_str().to_owned()
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl schemars::JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({"type": "string", "enum": Self::NAMES})
            }
        }

        impl sqlx::Type<sqlx::Postgres> for $name {
            fn type_info() -> sqlx::postgres::PgTypeInfo {
                <String as sqlx::Type<sqlx::Postgres>>::type_info()
            }
        }

        impl sqlx::Decode<'_, sqlx::Postgres> for $name {
            fn decode(value: sqlx::postgres::PgValueRef<'_>) -> Result<Self, sqlx::error::BoxDynError> {
                <String as sqlx::Decode<sqlx::Postgres>>::decode(value).map(Self::from)
            }
        }
    };
}

#[cfg(test)]
mod tests {
    crate::states! {
        enum Door {
            Open = "open",
            HalfOpen = "half_open",
        }
    }

    #[test]
    fn unknown_state_from_a_newer_release_round_trips_unchanged() {
        let json = r#"["open","half_open","locked"]"#;
        let doors: Vec<Door> = serde_json::from_str(json).unwrap();
        assert_eq!(
            doors,
            [
                Door::Open,
                Door::HalfOpen,
                Door::Unknown("locked".to_owned())
            ]
        );
        assert_eq!(serde_json::to_string(&doors).unwrap(), json);
    }
}
