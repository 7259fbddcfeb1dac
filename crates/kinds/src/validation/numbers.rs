//! Validates numbers, percentages and quantities.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use stead_api::{Errors, Quantity};
use stead_json::{Value, json};

use super::Path;

pub const NOT_NEGATIVE: &str = "must be greater than or equal to 0";

pub fn not_negative(at: Path, number: Option<impl Into<i64>>, errors: &mut Errors) {
    if let Some(number) = number.map(Into::into).filter(|number| *number < 0) {
        at.invalid(errors, number, NOT_NEGATIVE);
    }
}

pub fn int_or_string(value: &IntOrString) -> Value {
    match value {
        IntOrString::Int(number) => json!(number),
        IntOrString::String(text) => json!(text),
    }
}

/// Validates a non-negative number or a percentage such as `12%`.
pub fn int_or_percent(at: Path, value: &IntOrString, errors: &mut Errors) {
    match value {
        IntOrString::Int(number) => not_negative(at, Some(*number), errors),
        IntOrString::String(text) if percent(value).is_none() => {
            let message = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')";
            at.invalid(errors, text.as_str(), message);
        }
        IntOrString::String(_) => {}
    }
}

pub fn at_most_all(at: Path, value: &IntOrString, errors: &mut Errors) {
    if percent(value).is_some_and(|percent| percent > 100) {
        at.invalid(errors, int_or_string(value), "must not be greater than 100%");
    }
}

/// The value of a percentage; None if it is not one.
pub fn percent(value: &IntOrString) -> Option<i64> {
    let IntOrString::String(text) = value else { return None };
    let digits = text.strip_suffix('%')?;
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(i64::MAX))
}

/// The value of a number or percentage.
pub fn amount(value: &IntOrString) -> i64 {
    match value {
        IntOrString::Int(number) => i64::from(*number),
        IntOrString::String(_) => percent(value).unwrap_or(0),
    }
}

/// Parses a quantity; adds an error if it is malformed.
pub fn quantity(at: Path, text: &QuantityText, errors: &mut Errors) -> Option<Quantity> {
    match text.0.parse::<Quantity>() {
        Ok(quantity) => Some(quantity),
        Err(error) => {
            at.invalid(errors, text.0.as_str(), error.to_string());
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentage_is_digits_and_a_percent_sign() {
        assert_eq!(percent(&IntOrString::String("25%".into())), Some(25));
        assert_eq!(percent(&IntOrString::String("+25%".into())), None);
    }
}
