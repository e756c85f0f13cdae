// SPDX-License-Identifier: Apache-2.0
//! Parses the `#[wire(...)]` attributes of structs and fields.

use syn::{Attribute, Expr, Field, Ident, LitInt, LitStr, Result, Type};

/// An inclusive range of message versions; `highest` is `i16::MAX` for an open end.
#[derive(Clone, Copy)]
pub(crate) struct Versions {
    pub(crate) lowest: i16,
    pub(crate) highest: i16,
}

impl Versions {
    pub(crate) const ALL: Self = Self { lowest: 0, highest: i16::MAX };

    /// Parses `"3"`, `"3+"` or `"3-7"`.
    fn parse(literal: &LitStr) -> Result<Self> {
        let text = literal.value();
        let number = |part: &str| {
            part.trim()
                .parse::<i16>()
                .map_err(|_| syn::Error::new(literal.span(), "expected versions in the form \"3\", \"3+\" or \"3-7\""))
        };
        let range = if let Some(lowest) = text.strip_suffix('+') {
            Self { lowest: number(lowest)?, highest: i16::MAX }
        } else if let Some((lowest, highest)) = text.split_once('-') {
            Self { lowest: number(lowest)?, highest: number(highest)? }
        } else {
            let only = number(&text)?;
            Self { lowest: only, highest: only }
        };
        if range.lowest > range.highest {
            return Err(syn::Error::new(literal.span(), "the first version is greater than the last"));
        }
        Ok(range)
    }
}

/// Attributes of a struct.
#[derive(Default)]
pub(crate) struct StructAttributes {
    /// Supported versions; only on the root struct of a message.
    pub(crate) versions: Option<Versions>,
    /// Flexible versions, if any.
    pub(crate) flexible: Option<Versions>,
    /// Name in Kafka's message definition, if it differs.
    pub(crate) kafka_name: Option<String>,
}

impl StructAttributes {
    pub(crate) fn parse(attributes: &[Attribute]) -> Result<Self> {
        let mut parsed = Self::default();
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("wire")) {
            attribute.parse_nested_meta(|meta| {
                if meta.path.is_ident("versions") {
                    parsed.versions = Some(Versions::parse(&meta.value()?.parse()?)?);
                } else if meta.path.is_ident("flexible") {
                    parsed.flexible = Some(Versions::parse(&meta.value()?.parse()?)?);
                } else if meta.path.is_ident("kafka_name") {
                    parsed.kafka_name = Some(meta.value()?.parse::<LitStr>()?.value());
                } else {
                    return Err(meta.error("unknown attribute, expected versions, flexible or kafka_name"));
                }
                Ok(())
            })?;
        }
        Ok(parsed)
    }
}

/// A field and its attributes.
pub(crate) struct WireField {
    pub(crate) name: Ident,
    /// Type of the field, without the `Option` of a nullable field.
    pub(crate) inner: Type,
    pub(crate) optional: bool,
    pub(crate) versions: Versions,
    pub(crate) nullable: Option<Versions>,
    pub(crate) tag: Option<u32>,
    pub(crate) tagged: Option<Versions>,
    pub(crate) default: Option<Expr>,
    pub(crate) ignorable: bool,
    pub(crate) records: bool,
}

impl WireField {
    pub(crate) fn parse(field: &Field) -> Result<Self> {
        let name =
            field.ident.clone().ok_or_else(|| syn::Error::new_spanned(field, "a message struct needs named fields"))?;
        let (inner, optional) = match option_inner(&field.ty) {
            Some(inner) => (inner.clone(), true),
            None => (field.ty.clone(), false),
        };
        let mut parsed = Self {
            name,
            inner,
            optional,
            versions: Versions::ALL,
            nullable: None,
            tag: None,
            tagged: None,
            default: None,
            ignorable: false,
            records: false,
        };
        for attribute in field.attrs.iter().filter(|attribute| attribute.path().is_ident("wire")) {
            attribute.parse_nested_meta(|meta| {
                if meta.path.is_ident("versions") {
                    parsed.versions = Versions::parse(&meta.value()?.parse()?)?;
                } else if meta.path.is_ident("nullable") {
                    parsed.nullable = Some(Versions::parse(&meta.value()?.parse()?)?);
                } else if meta.path.is_ident("tagged") {
                    parsed.tagged = Some(Versions::parse(&meta.value()?.parse()?)?);
                } else if meta.path.is_ident("tag") {
                    parsed.tag = Some(meta.value()?.parse::<LitInt>()?.base10_parse()?);
                } else if meta.path.is_ident("default") {
                    parsed.default = Some(meta.value()?.parse()?);
                } else if meta.path.is_ident("ignorable") {
                    parsed.ignorable = true;
                } else if meta.path.is_ident("records") {
                    parsed.records = true;
                } else {
                    return Err(meta.error(
                        "unknown attribute, expected versions, nullable, tag, tagged, default, ignorable or records",
                    ));
                }
                Ok(())
            })?;
        }
        if parsed.tag.is_some() != parsed.tagged.is_some() {
            return Err(syn::Error::new_spanned(field, "tag and tagged must be used together"));
        }
        if parsed.optional != parsed.nullable.is_some() {
            return Err(syn::Error::new_spanned(field, "an Option needs the attribute nullable, and vice versa"));
        }
        if parsed.records && !parsed.optional {
            return Err(syn::Error::new_spanned(field, "records must have the type Option<Bytes> or Option<Records>"));
        }
        Ok(parsed)
    }
}

/// `T` of `Option<T>`.
fn option_inner(ty: &Type) -> Option<&Type> {
    let Type::Path(path) = ty else { return None };
    let segment = path.path.segments.last()?;
    if segment.ident != "Option" {
        return None;
    }
    let syn::PathArguments::AngleBracketed(arguments) = &segment.arguments else { return None };
    match arguments.args.first()? {
        syn::GenericArgument::Type(inner) => Some(inner),
        _ => None,
    }
}
