// SPDX-License-Identifier: Apache-2.0
//! Reads the query of a request, and rejects the parameters of Confluent's API that the registry cannot obey.
//!
//! This happens before the operation runs, so that a rejected request has written nothing. Names that the API does not
//! define are ignored, as in Confluent's server.

use odradek_registry::{Error, ErrorCode};

/// Operations have fewer than ten parameters, besides tags and the pairs of a search by metadata.
const MAX_PARAMETERS: usize = 100;

const FLAGS: [&str; 12] = [
    "aliases",
    "defaultToGlobal",
    "deleted",
    "deletedAsNegative",
    "deletedOnly",
    "fetchMaxId",
    "force",
    "latestOnly",
    "normalize",
    "permanent",
    "recursive",
    "verbose",
];

/// The names and values of the parameters.
pub(crate) fn parse(query: &str) -> Result<Vec<(String, String)>, Error> {
    let parameters: Vec<_> = form_urlencoded::parse(query.as_bytes()).into_owned().take(MAX_PARAMETERS + 1).collect();
    if parameters.len() > MAX_PARAMETERS {
        return Err(Error::new(ErrorCode::BadRequest, format!("The query has more than {MAX_PARAMETERS} parameters.")));
    }
    for (name, value) in &parameters {
        check(name, value)?;
    }
    Ok(parameters)
}

fn check(name: &str, value: &str) -> Result<(), Error> {
    let is_one_of = |words: &[&str]| words.iter().any(|word| value.eq_ignore_ascii_case(word));
    let (code, problem) = match name {
        // JavaScript prints an argument that the caller has left out as `undefined`.
        _ if is_one_of(&["", "undefined"]) => return Ok(()),
        "offset" if value.parse::<usize>().is_err() => (ErrorCode::BadRequest, "must be a number that is not negative"),
        "limit" if value.parse::<i64>().is_err() => (ErrorCode::BadRequest, "must be a number"),
        "format" if is_one_of(&["logical"]) => (ErrorCode::Unsupported, "is not supported"),
        "resourceType" | "associationType" | "lifecycle" => {
            (ErrorCode::Unsupported, "is not supported, because this registry has no associations")
        }
        _ if FLAGS.contains(&name) && !is_one_of(&["true", "false"]) => {
            (ErrorCode::BadRequest, "must be true or false")
        }
        _ => return Ok(()),
    };
    Err(Error::new(code, format!("The parameter {name}={value:.50} {problem}.")))
}
