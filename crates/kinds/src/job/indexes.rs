//! Checks sets of completion indexes such as `1,3-5,7`. The work depends on the text's length, not on its numbers.

use std::ops::RangeInclusive;

/// How many indexes a text names.
///
/// # Errors
/// Kubernetes' message, unless the indexes rise and are below `completions`.
pub fn count(text: &str, completions: i32) -> Result<i64, String> {
    if text.is_empty() {
        return Ok(0);
    }
    let mut total = 0;
    let mut previous = -1;
    for part in text.split(',') {
        let interval = interval(part, completions)?;
        require_rise(previous, *interval.start())?;
        previous = *interval.end();
        total += interval.end() - interval.start() + 1;
    }
    Ok(total)
}

fn interval(part: &str, completions: i32) -> Result<RangeInclusive<i64>, String> {
    let index = |text: &str| match text.parse::<i64>() {
        Ok(index) if index < completions.into() => Ok(index),
        Ok(_) => Err(format!("too large index: {text:?}")),
        Err(_) => Err(format!("cannot convert string to integer for index: {text:?}")),
    };
    let Some((first, last)) = part.split_once('-') else { return index(part).map(|only| only..=only) };
    if last.contains('-') {
        return Err(format!(
            "the fragment {part:?} violates the requirement that an index interval can have at most two parts \
             separated by '-'"
        ));
    }
    let first = index(first)?;
    let last = index(last)?;
    require_rise(first, last)?;
    Ok(first..=last)
}

fn require_rise(previous: i64, current: i64) -> Result<(), String> {
    if previous >= current {
        return Err(format!("non-increasing order, previous: {previous}, current: {current}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_of_any_length_are_counted() {
        assert_eq!(count("", 9), Ok(0));
        assert_eq!(count("1,3-5,7,8", 9), Ok(6));
        assert_eq!(count("0-2147483646", i32::MAX), Ok(i32::MAX.into()));
    }

    #[test]
    fn the_first_fault_is_named() {
        for (text, fault) in [
            ("0-999998,x", "too large index: \"999998\""),
            ("1-3,3", "previous: 3, current: 3"),
            ("2-1", "previous: 2, current: 1"),
            ("-1", "to integer for index: \"\""),
            ("1-2-3", "at most two parts"),
        ] {
            assert!(count(text, 9).unwrap_err().contains(fault), "{text}");
        }
    }
}
