// SPDX-License-Identifier: Apache-2.0
//! The enums that Kafka's messages use. A message stores the raw number rather than the enum, because the sender may
//! know values that the receiver does not.

/// Defines an enum with Kafka's numbers. The conversion of an unknown number returns this number as the error.
macro_rules! protocol_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(i8)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $number,)*
        }

        impl From<$name> for i8 {
            fn from(value: $name) -> Self {
                value as Self
            }
        }

        impl TryFrom<i8> for $name {
            type Error = i8;

            fn try_from(number: i8) -> Result<Self, i8> {
                match number {
                    $($number => Ok(Self::$variant),)*
                    unknown => Err(unknown),
                }
            }
        }
    };
}

pub(super) use protocol_enum;

#[cfg(test)]
mod tests {
    use crate::messages::ConfigResourceType;

    #[test]
    fn numbers_are_converted_in_both_directions() {
        assert_eq!(ConfigResourceType::try_from(32), Ok(ConfigResourceType::Group));
        assert_eq!(i8::from(ConfigResourceType::Group), 32);
        assert_eq!(ConfigResourceType::try_from(3), Err(3));
    }
}
