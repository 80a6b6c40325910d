//! Converts a geometry in WKT, EWKT, GeoJSON or hexadecimal WKB to a canonical WKT string.
//!
//! The canonical form omits what a target's column may add when it stores the value: the SRID,
//! `MULTI` around a single geometry, and a Z of 0.
//!
//! The parsers are written by hand because the input is untrusted and can have any PostGIS type.
//! `wkt` 0.14 and `wkb` 0.9 read only the seven basic types, without curves, TINs or polyhedral
//! surfaces, and `wkt` does not accept an `SRID=` prefix. `geozero` 0.15 reads the other types from
//! WKB, but uses `wkt` for text. Neither `wkt` nor the WKB reader of `geozero` limits its
//! recursion, so a deeply nested collection would overflow the host's stack. `geo-types` has no
//! parser, and its coordinates lack Z and M.

use serde_json::Value;

/// The nesting limit, which protects the stack. More deeply nested collections are compared
/// verbatim.
const MAX_DEPTH: usize = 64;

/// The geometry type names, in the order of their WKB codes, starting at 1. The number is the type
/// code that WKT implies for a part without a type name, or 0 if none is implied.
const TYPES: [(&str, u32); 17] = [
    ("point", 0),
    ("linestring", 0),
    ("polygon", LINE),
    ("multipoint", POINT),
    ("multilinestring", LINE),
    ("multipolygon", POLYGON),
    ("geometrycollection", 0),
    ("circularstring", 0),
    ("compoundcurve", LINE),
    ("curvepolygon", LINE),
    ("multicurve", LINE),
    ("multisurface", POLYGON),
    ("curve", 0),
    ("surface", 0),
    ("polyhedralsurface", POLYGON),
    ("tin", TRIANGLE),
    ("triangle", LINE),
];
const POINT: u32 = 1;
const LINE: u32 = 2;
const POLYGON: u32 = 3;
const ARC: u32 = 8;
const TRIANGLE: u32 = 17;

/// X, Y, Z and M.
type Position = [f64; 4];

/// A parsed geometry. Points, lines and arcs consist of positions, and all other types consist of
/// nested geometries.
struct Geometry {
    code: u32,
    name: &'static str,
    part_code: u32,
    positions: Vec<Position>,
    parts: Vec<Geometry>,
}

impl Geometry {
    fn empty(code: u32) -> Option<Self> {
        let (name, part_code) = *TYPES.get(code.checked_sub(1)? as usize)?;
        Some(Self {
            code,
            name,
            part_code,
            positions: Vec::new(),
            parts: Vec::new(),
        })
    }

    /// Returns an empty geometry of the type whose name `word` starts with. If several names match,
    /// the longest wins.
    fn named(word: &str) -> Option<Self> {
        let types = (1..)
            .zip(TYPES)
            .filter(|(_, (name, _))| word.starts_with(name));
        Self::empty(types.max_by_key(|(_, (name, _))| name.len())?.0)
    }

    fn has_positions(&self) -> bool {
        matches!(self.code, POINT | LINE | ARC)
    }

    /// Formats the geometry as WKT, without the type name if the type's code is `implied`. Returns
    /// `None` for an empty geometry.
    fn to_wkt(&self, implied: u32, on_sphere: bool) -> Option<String> {
        // WKB encodes an empty point as NaN coordinates.
        let positions = self
            .positions
            .iter()
            .filter(|position| !position[0].is_nan() || !position[1].is_nan());
        let positions = positions.map(|position| position_text(*position, on_sphere));
        let parts = self
            .parts
            .iter()
            .filter_map(|part| part.to_wkt(self.part_code, on_sphere));
        let items: Vec<_> = positions.chain(parts).collect();
        let name = if self.code == implied { "" } else { self.name };
        (!items.is_empty()).then(|| format!("{name}({})", items.join(",")))
    }
}

/// Returns the canonical WKT of `text`, or `None` if `text` is not a geometry. With `on_sphere`,
/// longitudes and latitudes are wrapped into their ranges.
pub(super) fn normalize(text: &str, on_sphere: bool) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let mut text = match text.strip_prefix("srid") {
        Some(rest) => rest.split_once(';')?.1.trim_start(),
        None => &text,
    };
    let geometry = match text.as_bytes().first()? {
        b'{' => geojson(&serde_json::from_str(text).ok()?)?,
        b'0' => wkb(&mut &hex::decode(text).ok()?[..], MAX_DEPTH)?,
        _ => {
            let parsed = wkt(&mut text, 0, false, MAX_DEPTH)?;
            text.is_empty().then_some(parsed)?
        }
    };
    let single = match &geometry.parts[..] {
        [only] if geometry.name.starts_with("multi") => only,
        _ => &geometry,
    };
    let empty = || format!("{} empty", single.name.trim_start_matches("multi"));
    let wkt = single.to_wkt(0, on_sphere).unwrap_or_else(empty);
    Some(wkt.to_ascii_uppercase())
}

/// Builds a position from two to four ordinates. With `lacks_z`, the third of three is M, not Z.
fn position(ordinates: &[f64], lacks_z: bool) -> Option<Position> {
    match *ordinates {
        [x, y] => Some([x, y, 0.0, 0.0]),
        [x, y, m] if lacks_z => Some([x, y, 0.0, m]),
        [x, y, z] => Some([x, y, z, 0.0]),
        [x, y, z, m] => Some([x, y, z, m]),
        _ => None,
    }
}

fn position_text(mut position: Position, on_sphere: bool) -> String {
    if on_sphere {
        let [longitude, latitude, ..] = &mut position;
        // Round to nine decimals, because the target's own wrapping of coordinates has different
        // floating-point errors.
        let round = |degrees: f64| (degrees * 1e9).round() / 1e9;
        let from_south_pole = (*latitude + 90.0).rem_euclid(360.0);
        *latitude = round(from_south_pole.min(360.0 - from_south_pole) - 90.0);
        *longitude = round((round(*longitude) + 180.0).rem_euclid(360.0) - 180.0);
    }
    let last = position.iter().rposition(|ordinate| *ordinate != 0.0);
    let ordinates = position[..=last.unwrap_or(0).max(1)].iter();
    let ordinates: Vec<_> = ordinates
        .map(|ordinate| (ordinate + 0.0).to_string())
        .collect();
    ordinates.join(" ")
}

/// Consumes one WKT geometry from `text`. Without a type name, it has the type code `implied`.
fn wkt(text: &mut &str, implied: u32, mut lacks_z: bool, depth: usize) -> Option<Geometry> {
    let is_word = |c: char| c.is_ascii_alphabetic() || c.is_ascii_whitespace();
    let words;
    (words, *text) = text.split_at(text.find(|c| !is_word(c)).unwrap_or(text.len()));
    let words: String = words.split_whitespace().collect();
    let name = words.strip_suffix("empty").unwrap_or(&words);
    let mut geometry = if name.is_empty() {
        Geometry::empty(implied)?
    } else {
        Geometry::named(name)?
    };
    lacks_z |= name.strip_prefix(geometry.name) == Some("m");
    if name != words {
        return Some(geometry);
    }
    let parse = |text: &str| {
        let ordinates = text.split_whitespace().map(|word| word.parse().ok());
        position(&ordinates.collect::<Option<Vec<_>>>()?, lacks_z)
    };
    let Some(rest) = text.strip_prefix('(') else {
        // The points of a MULTIPOINT need no parentheses.
        let ordinates;
        (ordinates, *text) = text.split_at(text.find([',', ')'])?);
        geometry.positions.push(parse(ordinates)?);
        return (implied == POINT).then_some(geometry);
    };
    *text = rest;
    if geometry.has_positions() {
        let (positions, rest) = text.split_once(')')?;
        geometry.positions = positions.split(',').map(parse).collect::<Option<_>>()?;
        *text = rest.trim_start();
        return Some(geometry);
    }
    loop {
        let part = wkt(text, geometry.part_code, lacks_z, depth.checked_sub(1)?)?;
        geometry.parts.push(part);
        if let Some(rest) = text.strip_prefix(')') {
            *text = rest.trim_start();
            return Some(geometry);
        }
        *text = text.strip_prefix(',')?;
    }
}

/// Converts a GeoJSON geometry. The recursion is bounded by serde_json's nesting limit.
fn geojson(object: &Value) -> Option<Geometry> {
    let mut geometry = Geometry::named(object["type"].as_str()?)?;
    let Some(parts) = object["geometries"].as_array() else {
        return with_coordinates(geometry, &object["coordinates"]);
    };
    geometry.parts = parts.iter().map(geojson).collect::<Option<_>>()?;
    Some(geometry)
}

fn with_coordinates(mut geometry: Geometry, coordinates: &Value) -> Option<Geometry> {
    let parse = |array: &Value| {
        let number = |value: &Value| value.as_f64().or_else(|| value.as_str()?.parse().ok());
        // Ignore a fourth ordinate, because GeoJSON does not define its meaning.
        let ordinates = array.as_array()?.iter().take(3).map(number);
        position(&ordinates.collect::<Option<Vec<_>>>()?, false)
    };
    let items = coordinates.as_array()?;
    if geometry.code == POINT && !items.is_empty() {
        geometry.positions.push(parse(coordinates)?);
    } else if geometry.has_positions() {
        geometry.positions = items.iter().map(parse).collect::<Option<_>>()?;
    } else {
        for item in items {
            let part = with_coordinates(Geometry::empty(geometry.part_code)?, item)?;
            geometry.parts.push(part);
        }
    }
    Some(geometry)
}

/// Consumes one geometry in ISO WKB or extended WKB (EWKB) from `bytes`.
fn wkb(bytes: &mut &[u8], depth: usize) -> Option<Geometry> {
    const HAS_Z: u32 = 1 << 31;
    const HAS_M: u32 = 1 << 30;
    const HAS_SRID: u32 = 1 << 29;
    let is_little_endian = *bytes.split_off_first()? == 1;
    let integer = |bytes: &mut &[u8]| take(bytes, is_little_endian).map(u32::from_le_bytes);
    let header = integer(bytes)?;
    if header & HAS_SRID != 0 {
        integer(bytes)?;
    }
    let iso = (header & 0xffff) / 1000;
    let code = (header & 0xffff) % 1000;
    let has_z = header & HAS_Z != 0 || iso & 1 != 0;
    let has_m = header & HAS_M != 0 || iso & 2 != 0;
    let read_positions = |bytes: &mut &[u8], code: u32| {
        let mut geometry = Geometry::empty(code)?;
        let count = if code == POINT { 1 } else { integer(bytes)? };
        for _ in 0..count {
            let ordinates = (0..2 + u8::from(has_z) + u8::from(has_m))
                .map(|_| take(bytes, is_little_endian).map(f64::from_le_bytes));
            let ordinates: Vec<_> = ordinates.collect::<Option<_>>()?;
            geometry.positions.push(position(&ordinates, !has_z)?);
        }
        Some(geometry)
    };
    let mut geometry = Geometry::empty(code)?;
    if geometry.has_positions() {
        return read_positions(bytes, code);
    }
    for _ in 0..integer(bytes)? {
        geometry.parts.push(match code {
            // Unlike other parts, the rings of a polygon have no WKB header of their own.
            POLYGON | TRIANGLE => read_positions(bytes, LINE)?,
            _ => wkb(bytes, depth.checked_sub(1)?)?,
        });
    }
    Some(geometry)
}

/// Consumes an `N`-byte number, and returns its bytes in little-endian order.
fn take<const N: usize>(bytes: &mut &[u8], is_little_endian: bool) -> Option<[u8; N]> {
    let mut number: [u8; N] = bytes.split_off(..N)?.try_into().ok()?;
    if !is_little_endian {
        number.reverse();
    }
    Some(number)
}

#[cfg(test)]
mod tests {
    use super::normalize;

    #[test]
    fn every_format_has_the_same_normal_form() {
        for text in [
            "POINT(1 2)",
            "SRID=4326; point z ( 1.0 2e0 -0 )",
            "MULTIPOINT((1 2))",
            "MULTIPOINT(1 2)",
            r#"{"type": "Point", "coordinates": [1, 2.0], "bbox": [0, 0, 3, 3]}"#,
            "0101000020E6100000000000000000F03F0000000000000040",
            "00000003E93FF000000000000040000000000000000000000000000000",
        ] {
            assert_eq!(
                normalize(text, false).as_deref(),
                Some("POINT(1 2)"),
                "{text}"
            );
        }
        assert_eq!(
            normalize("POINT(190 100)", true).as_deref(),
            Some("POINT(-170 80)")
        );
    }

    #[test]
    fn parts_and_measures_are_kept() {
        // MULTILINESTRING M((1 2 2)), and POLYGON((1 2),(2 1)).
        let one = "000000000000F03F";
        let two = "0000000000000040";
        let measured = format!("010500004001000000010200004001000000{one}{two}{two}");
        let rings = format!("01030000000200000001000000{one}{two}01000000{two}{one}");
        let collection = r#"{"type": "GeometryCollection", "geometries": [
            {"type": "MultiPoint", "coordinates": [[0, 0], [1, 1]]},
            {"type": "Polygon", "coordinates": [[[1, 2]], [[2, 1]]]}]}"#;
        for (text, expected) in [
            ("POINT Z(1 2 3)", "POINT(1 2 3)"),
            ("POINTM(1 2 3)", "POINT(1 2 0 3)"),
            ("multipolygon empty", "POLYGON EMPTY"),
            ("MULTIPOINT(0 0, EMPTY, (1 1))", "MULTIPOINT((0 0),(1 1))"),
            (&measured, "LINESTRING(1 2 0 2)"),
            (&rings, "POLYGON((1 2),(2 1))"),
            (
                collection,
                "GEOMETRYCOLLECTION(MULTIPOINT((0 0),(1 1)),POLYGON((1 2),(2 1)))",
            ),
        ] {
            assert_eq!(normalize(text, false).as_deref(), Some(expected));
            assert_eq!(normalize(expected, false).as_deref(), Some(expected));
        }
        for text in [
            "MULTILINESTRING((0 0,1 1),(2 2,3 3,4 4))",
            "MULTILINESTRING((0 0,1 1,2 2),(3 3,4 4))",
            "GEOMETRYCOLLECTION(POINT(1 2),LINESTRING(0 0,1 1))",
            "COMPOUNDCURVE(CIRCULARSTRING(0 0,1 1,2 0),(2 0,3 0))",
        ] {
            assert_eq!(normalize(text, false).as_deref(), Some(text));
        }
    }

    #[test]
    fn malformed_input_is_compared_as_it_is() {
        let endless = "010700000001000000".repeat(100_000);
        let nested = "GEOMETRYCOLLECTION(".repeat(100_000);
        for text in [
            "",
            "x",
            "0é",
            "010",
            "0102000000FFFFFFFF",
            "{}",
            "POINT(1)",
            &endless,
            &nested,
        ] {
            assert_eq!(normalize(text, false), None);
        }
    }
}
