//! Resource quantities, `500m` or `64Mi`, as exact integers (Kubernetes' `resource.Quantity`).

/// A string is not a valid quantity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "quantities must match the regular expression \
     '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
)]
pub struct InvalidQuantity;

/// Parses a CPU quantity into thousandths of a core, rounded up.
///
/// # Errors
/// [`InvalidQuantity`] if the text is malformed or the value is out of range.
pub fn millicores(text: &str) -> Result<i64, InvalidQuantity> {
    scaled(text, 1000)
}

/// Parses a memory, storage or count quantity into whole units such as bytes, rounded up.
///
/// # Errors
/// [`InvalidQuantity`] if the text is malformed or the value is out of range.
pub fn units(text: &str) -> Result<i64, InvalidQuantity> {
    scaled(text, 1)
}

/// Parses a quantity into billionths of its unit, rounded up. That is Kubernetes' full precision.
///
/// # Errors
/// [`InvalidQuantity`] if the text is malformed or the value is out of range.
pub fn billionths(text: &str) -> Result<i128, InvalidQuantity> {
    exact(text, 1_000_000_000)
}

/// Kubernetes' canonical form of a quantity: an integer with the largest possible suffix of the same family (binary or
/// decimal). `0.5` becomes `500m`, `1024Mi` becomes `1Gi`, `1000` becomes `1k`.
///
/// # Errors
/// [`InvalidQuantity`] if the text is malformed or the value is out of range.
pub fn canonical(text: &str) -> Result<String, InvalidQuantity> {
    const UNIT: i128 = 1_000_000_000;
    const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
    let (_, suffix) = split(text)?;
    let mut value = exact(text, UNIT)?;
    if value == 0 {
        return Ok("0".to_owned());
    }
    let is_binary = suffix.ends_with('i') && value % UNIT == 0 && value.abs() >= 1024 * UNIT;
    if is_binary {
        let units = i64::try_from(value / UNIT).map_err(|_| InvalidQuantity)?;
        return Ok(format_bytes(units));
    }
    let mut index = 0;
    while value % 1000 == 0 && index + 1 < DECIMAL.len() {
        value /= 1000;
        index += 1;
    }
    let is_exponent = suffix.len() > 1 && suffix.starts_with(['e', 'E']);
    Ok(match DECIMAL.get(index) {
        Some(suffix) if !is_exponent || suffix.is_empty() => format!("{value}{suffix}"),
        _ => format!("{value}e{}", 3 * i32::try_from(index).unwrap_or_default() - 9),
    })
}

/// Whether a text has the syntax of a quantity. Its value may still be too large for [`units`].
#[must_use]
pub fn is_well_formed(text: &str) -> bool {
    split(text).is_ok_and(|(number, suffix)| {
        let exponent = suffix.strip_prefix(['e', 'E']);
        is_number(number)
            && (factor(suffix).is_ok()
                || exponent.is_some_and(|power| power.parse::<i32>().is_ok()))
    })
}

fn is_number(text: &str) -> bool {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let mut digits = whole.bytes().chain(fraction.bytes()).peekable();
    digits.peek().is_some() && digits.all(|byte| byte.is_ascii_digit())
}

/// Suggests valid quantities for a size with a misspelled unit: `512MB` gives `512Mi` and `512M`, and `2GiB` gives
/// `2Gi`. The last suggestion is the literal meaning. Empty if the text does not look like a size.
#[must_use]
pub fn corrections(text: &str) -> Vec<String> {
    let Some((number, unit)) = split(text).ok().filter(|(number, _)| is_number(number)) else {
        return Vec::new();
    };
    let unit = unit.trim().to_ascii_uppercase();
    let suffixes = match unit.strip_suffix('B').unwrap_or(&unit) {
        "" => vec![String::new()],
        "K" => vec!["Ki".into(), "k".into()],
        prefix @ ("M" | "G" | "T" | "P") => vec![format!("{prefix}i"), prefix.into()],
        binary @ ("KI" | "MI" | "GI" | "TI" | "PI" | "EI") => vec![binary.replace('I', "i")],
        _ => Vec::new(),
    };
    let with_number = |suffix: &String| format!("{number}{suffix}");
    suffixes.iter().map(with_number).collect()
}

/// Formats millicores as a quantity, such as `250m` or `2`.
#[must_use]
pub fn format_millicores(millicores: i64) -> String {
    if millicores % 1000 == 0 { (millicores / 1000).to_string() } else { format!("{millicores}m") }
}

/// Formats a size for people: `1.4 GiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    let (unit, name) = match bytes {
        0..0x10_0000 => (1 << 10, "KiB"),
        0x10_0000..0x4000_0000 => (1 << 20, "MiB"),
        _ => (1 << 30, "GiB"),
    };
    let tenths = u128::from(bytes) * 10 / unit;
    format!("{}.{} {name}", tenths / 10, tenths % 10)
}

/// Formats bytes with the largest binary suffix that divides them exactly, such as `64Mi` or `100`.
#[must_use]
pub fn format_bytes(bytes: i64) -> String {
    let (mut value, mut suffix) = (bytes, "");
    for next in ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"] {
        if value == 0 || value % 1024 != 0 {
            break;
        }
        value /= 1024;
        suffix = next;
    }
    format!("{value}{suffix}")
}

fn scaled(text: &str, scale: i128) -> Result<i64, InvalidQuantity> {
    i64::try_from(exact(text, scale)?).map_err(|_| InvalidQuantity)
}

/// `text` × `scale`, rounded up to an integer.
fn exact(text: &str, scale: i128) -> Result<i128, InvalidQuantity> {
    let (number, suffix) = split(text)?;
    let (mantissa, decimals) = parse_decimal(number)?;
    let (multiplier, divisor) = factor(suffix)?;
    let numerator = mantissa
        .checked_mul(scale)
        .and_then(|n| n.checked_mul(multiplier))
        .ok_or(InvalidQuantity)?;
    let denominator = power_of_ten(decimals)?.checked_mul(divisor).ok_or(InvalidQuantity)?;
    let quotient = numerator.div_euclid(denominator);
    Ok(quotient + i128::from(numerator.rem_euclid(denominator) != 0))
}

fn split(text: &str) -> Result<(&str, &str), InvalidQuantity> {
    // Kubernetes ignores spaces around a quantity.
    let text = text.trim_matches(' ');
    let end = text
        .find(|c: char| !(c.is_ascii_digit() || matches!(c, '.' | '+' | '-')))
        .unwrap_or(text.len());
    text.split_at_checked(end).ok_or(InvalidQuantity)
}

/// Parses a decimal number into its digits as an integer and the number of decimal places.
fn parse_decimal(text: &str) -> Result<(i128, u32), InvalidQuantity> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = format!("{whole}{fraction}");
    let unsigned = digits.trim_start_matches(['+', '-']);
    if unsigned.is_empty() || !unsigned.bytes().all(|b| b.is_ascii_digit()) {
        return Err(InvalidQuantity);
    }
    let mantissa = digits.parse().map_err(|_| InvalidQuantity)?;
    let decimals = u32::try_from(fraction.len()).map_err(|_| InvalidQuantity)?;
    Ok((mantissa, decimals))
}

fn power_of_ten(exponent: u32) -> Result<i128, InvalidQuantity> {
    10i128.checked_pow(exponent).ok_or(InvalidQuantity)
}

/// The value of a suffix as a fraction: numerator and denominator.
fn factor(suffix: &str) -> Result<(i128, i128), InvalidQuantity> {
    Ok(match suffix {
        "" => (1, 1),
        "n" => (1, 1_000_000_000),
        "u" => (1, 1_000_000),
        "m" => (1, 1000),
        "k" => (1000, 1),
        "M" => (1_000_000, 1),
        "G" => (1_000_000_000, 1),
        "T" => (1_000_000_000_000, 1),
        "P" => (1_000_000_000_000_000, 1),
        "E" => (1_000_000_000_000_000_000, 1),
        "Ki" => (1 << 10, 1),
        "Mi" => (1 << 20, 1),
        "Gi" => (1 << 30, 1),
        "Ti" => (1 << 40, 1),
        "Pi" => (1 << 50, 1),
        "Ei" => (1 << 60, 1),
        exponent => {
            let digits = exponent.strip_prefix(['e', 'E']).ok_or(InvalidQuantity)?;
            let power: i32 = digits.parse().map_err(|_| InvalidQuantity)?;
            let ten = power_of_ten(power.unsigned_abs())?;
            if power < 0 { (1, ten) } else { (ten, 1) }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_exact() {
        let cases = [
            ("whole cores", millicores("2"), Ok(2000)),
            ("milli", millicores("250m"), Ok(250)),
            ("decimal", millicores("0.1"), Ok(100)),
            ("finer than milli rounds up", millicores("100n"), Ok(1)),
            ("binary suffix", units("64Mi"), Ok(64 << 20)),
            ("decimal suffix", units("1.5G"), Ok(1_500_000_000)),
            ("exponent", units("12e3"), Ok(12_000)),
            ("negative exponent rounds up", units("1e-3"), Ok(1)),
            ("milli bytes round up", units("1500m"), Ok(2)),
            ("negative", units("-1"), Ok(-1)),
            ("empty", units(""), Err(InvalidQuantity)),
            ("words", units("lots"), Err(InvalidQuantity)),
            ("two points", units("1.2.3"), Err(InvalidQuantity)),
            ("too large", units("99999999999Ei"), Err(InvalidQuantity)),
            ("huge exponent", units("1e999999"), Err(InvalidQuantity)),
        ];
        for (name, found, expected) in cases {
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn a_quantity_has_one_canonical_form() {
        let cases = [
            ("0.5", "500m"),
            ("1000m", "1"),
            ("1500m", "1500m"),
            ("100m", "100m"),
            ("1000", "1k"),
            ("1500", "1500"),
            ("1.5G", "1500M"),
            ("1024Mi", "1Gi"),
            ("1536Mi", "1536Mi"),
            ("0.5Gi", "512Mi"),
            ("512", "512"),
            ("1Ki", "1Ki"),
            ("0.5Ki", "512"),
            ("1073741824", "1073741824"),
            ("12e3", "12e3"),
            ("5e0", "5"),
            ("0Mi", "0"),
            ("-2000m", "-2"),
            ("7Ei", "7Ei"),
        ];
        for (text, expected) in cases {
            assert_eq!(canonical(text).as_deref(), Ok(expected), "{text}");
            assert_eq!(canonical(expected).as_deref(), Ok(expected), "{text}, again");
        }
        assert!(canonical("lots").is_err() && canonical("").is_err());
    }

    #[test]
    fn formatted_quantities_round_trip() {
        for value in [0, 1, 1000, 1024, 1500, 64 << 20, (5 << 30) + 1] {
            assert_eq!(units(&format_bytes(value)), Ok(value));
            assert_eq!(millicores(&format_millicores(value)), Ok(value));
        }
    }

    #[test]
    fn syntax_is_checked_apart_from_size() {
        for text in ["1", "+.5", "5.", " 1Gi ", "1E", "1e-3", "99999999999Ei", "1e999"] {
            assert!(is_well_formed(text), "{text:?}");
        }
        for text in
            ["", "Mi", ".", "1MB", "1K", "1 Gi", "1.2.3", "--1", ".-5", "1e", "1e1.5", "1Gi\n"]
        {
            assert!(!is_well_formed(text), "{text:?}");
        }
    }

    #[test]
    fn a_misspelled_unit_is_corrected() {
        let cases = [
            ("512MB", "512Mi 512M"),
            ("1.5g", "1.5Gi 1.5G"),
            ("2 GiB", "2Gi"),
            ("4K", "4Ki 4k"),
            ("100B", "100"),
            ("2 cores", ""),
            ("MB", ""),
        ];
        for (text, expected) in cases {
            assert_eq!(corrections(text).join(" "), expected, "{text}");
        }
    }
}
