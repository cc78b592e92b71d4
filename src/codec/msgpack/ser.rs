//! The msgpack serializer. It writes minimal integers, raw strings and sorted struct fields.

use super::{Bounds, Error};
use serde::ser::{self, Serialize};
use std::ops::Range;

type Result<T, E = Error> = std::result::Result<T, E>;

/// Appends values to a buffer. Bounds are enforced during writing, so the buffer never grows far
/// beyond them.
pub struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    bounds: Bounds,
    depth: usize,
    /// Buffer length at which the value reaches its size limit.
    end: usize,
    /// Fields of the structs that are being written, those of the innermost last.
    fields: Vec<Field>,
    /// Scratch buffer for sorting fields.
    sorted: Vec<u8>,
}

impl<'a> Encoder<'a> {
    pub fn new(out: &'a mut Vec<u8>, bounds: Bounds) -> Self {
        let end = out.len().saturating_add(bounds.bytes);
        Encoder { out, bounds, depth: 0, end, fields: Vec::new(), sorted: Vec::new() }
    }

    /// Enters a container and returns the previous depth, which the caller passes to `leave`.
    fn enter(&mut self) -> Result<usize> {
        let outer_depth = self.depth;
        if outer_depth >= self.bounds.depth {
            return Err(self.bounds.too_deep());
        }
        self.depth += 1;
        Ok(outer_depth)
    }

    /// Leaves a container.
    fn leave(&mut self, outer_depth: usize) -> Result<()> {
        self.depth = outer_depth;
        self.check_length(0)
    }

    fn check_length(&self, more: usize) -> Result<()> {
        if self.out.len().saturating_add(more) > self.end { Err(self.bounds.too_long()) } else { Ok(()) }
    }

    /// Starts a variant with content, which is a map of one entry, and writes its name.
    fn variant(&mut self, name: &str) -> Result<usize> {
        let outer_depth = self.enter()?;
        header(self.out, 0x80, 1)?;
        self.raw(name.as_bytes())?;
        Ok(outer_depth)
    }

    fn raw(&mut self, bytes: &[u8]) -> Result<()> {
        self.check_length(bytes.len())?;
        let len = u32::try_from(bytes.len()).map_err(|_| Error("string over 4 GiB".into()))?;
        match len {
            0..32 => self.out.push(0xa0 | len as u8),
            32..=0xffff => self.write_marked(0xda, &(len as u16).to_be_bytes()),
            _ => self.write_marked(0xdb, &len.to_be_bytes()),
        }
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    fn write_marked(&mut self, marker: u8, bytes: &[u8]) {
        self.out.push(marker);
        self.out.extend_from_slice(bytes);
    }
}

/// Writes the header of an array (`fix` 0x90) or a map (`fix` 0x80).
fn header(out: &mut Vec<u8>, fix: u8, len: usize) -> Result<()> {
    let long = if fix == 0x90 { 0xdc } else { 0xde };
    match u32::try_from(len).map_err(|_| Error("more than 4 G elements".into()))? {
        len @ 0..16 => out.push(fix | len as u8),
        len @ 16..=0xffff => {
            out.push(long);
            out.extend_from_slice(&(len as u16).to_be_bytes());
        }
        len => {
            out.push(long + 1);
            out.extend_from_slice(&len.to_be_bytes());
        }
    }
    Ok(())
}

impl<'a, 'b> ser::Serializer for &'a mut Encoder<'b> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Seq<'a, 'b>;
    type SerializeTuple = Seq<'a, 'b>;
    type SerializeTupleStruct = Seq<'a, 'b>;
    type SerializeTupleVariant = Seq<'a, 'b>;
    type SerializeMap = Map<'a, 'b>;
    type SerializeStruct = Fields<'a, 'b>;
    type SerializeStructVariant = Fields<'a, 'b>;

    fn is_human_readable(&self) -> bool {
        false
    }
    fn serialize_bool(self, v: bool) -> Result<()> {
        self.out.push(0xc2 | v as u8);
        Ok(())
    }
    fn serialize_i8(self, v: i8) -> Result<()> {
        self.serialize_i64(v.into())
    }
    fn serialize_i16(self, v: i16) -> Result<()> {
        self.serialize_i64(v.into())
    }
    fn serialize_i32(self, v: i32) -> Result<()> {
        self.serialize_i64(v.into())
    }
    fn serialize_i64(self, v: i64) -> Result<()> {
        match v {
            0.. => return self.serialize_u64(v as u64),
            -32..0 => self.out.push(v as u8),
            -0x80..-32 => self.write_marked(0xd0, &(v as i8).to_be_bytes()),
            -0x8000..-0x80 => self.write_marked(0xd1, &(v as i16).to_be_bytes()),
            -0x8000_0000..-0x8000 => self.write_marked(0xd2, &(v as i32).to_be_bytes()),
            _ => self.write_marked(0xd3, &v.to_be_bytes()),
        }
        Ok(())
    }
    fn serialize_u8(self, v: u8) -> Result<()> {
        self.serialize_u64(v.into())
    }
    fn serialize_u16(self, v: u16) -> Result<()> {
        self.serialize_u64(v.into())
    }
    fn serialize_u32(self, v: u32) -> Result<()> {
        self.serialize_u64(v.into())
    }
    fn serialize_u64(self, v: u64) -> Result<()> {
        match v {
            0..0x80 => self.out.push(v as u8),
            0x80..0x100 => self.write_marked(0xcc, &(v as u8).to_be_bytes()),
            0x100..0x1_0000 => self.write_marked(0xcd, &(v as u16).to_be_bytes()),
            0x1_0000..0x1_0000_0000 => self.write_marked(0xce, &(v as u32).to_be_bytes()),
            _ => self.write_marked(0xcf, &v.to_be_bytes()),
        }
        Ok(())
    }
    fn serialize_f32(self, v: f32) -> Result<()> {
        self.serialize_f64(v.into())
    }
    fn serialize_f64(self, v: f64) -> Result<()> {
        self.write_marked(0xcb, &v.to_be_bytes());
        Ok(())
    }
    fn serialize_char(self, v: char) -> Result<()> {
        self.raw(v.encode_utf8(&mut [0; 4]).as_bytes())
    }
    fn serialize_str(self, v: &str) -> Result<()> {
        self.raw(v.as_bytes())
    }
    fn serialize_bytes(self, v: &[u8]) -> Result<()> {
        self.raw(v)
    }
    fn serialize_none(self) -> Result<()> {
        self.serialize_unit()
    }
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }
    fn serialize_unit(self) -> Result<()> {
        self.out.push(0xc0);
        Ok(())
    }
    fn serialize_unit_struct(self, _: &'static str) -> Result<()> {
        self.serialize_unit()
    }
    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<()> {
        self.serialize_str(variant)
    }
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<()> {
        value.serialize(self)
    }
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<()> {
        let outer_depth = self.variant(variant)?;
        value.serialize(&mut *self)?;
        self.leave(outer_depth)
    }
    fn serialize_seq(self, len: Option<usize>) -> Result<Seq<'a, 'b>> {
        let (start, outer_depth) = (self.out.len(), self.enter()?);
        if let Some(len) = len {
            header(self.out, 0x90, len)?;
        }
        Ok(Seq { encoder: self, outer_depth, count_at: len.is_none().then_some((start, 0)) })
    }
    fn serialize_tuple(self, len: usize) -> Result<Seq<'a, 'b>> {
        self.serialize_seq(Some(len))
    }
    fn serialize_tuple_struct(self, _: &'static str, len: usize) -> Result<Seq<'a, 'b>> {
        self.serialize_seq(Some(len))
    }
    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Seq<'a, 'b>> {
        let outer_depth = self.variant(variant)?;
        Ok(Seq { outer_depth, ..self.serialize_seq(Some(len))? })
    }
    fn serialize_map(self, len: Option<usize>) -> Result<Map<'a, 'b>> {
        let outer_depth = self.enter()?;
        let sorter = match len {
            Some(len) => header(self.out, 0x80, len).map(|()| None)?,
            None => Some(self.sorter(0)?),
        };
        Ok(Map { encoder: self, outer_depth, sorter })
    }
    fn serialize_struct(self, _: &'static str, len: usize) -> Result<Fields<'a, 'b>> {
        let (sorter, outer_depth) = (self.sorter(len)?, self.enter()?);
        Ok(Fields { encoder: self, outer_depth, sorter })
    }
    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Fields<'a, 'b>> {
        let outer_depth = self.variant(variant)?;
        Ok(Fields { outer_depth, ..self.serialize_struct(name, len)? })
    }
}

/// An array whose length may be known only at its end.
pub struct Seq<'a, 'b> {
    encoder: &'a mut Encoder<'b>,
    outer_depth: usize,
    count_at: Option<(usize, usize)>,
}

impl Seq<'_, '_> {
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if let Some((_, count)) = &mut self.count_at {
            *count += 1;
        }
        self.encoder.check_length(0)?;
        value.serialize(&mut *self.encoder)
    }

    fn finish(self) -> Result<()> {
        if let Some((start, count)) = self.count_at {
            let mut head = Vec::with_capacity(5);
            header(&mut head, 0x90, count)?;
            self.encoder.out.splice(start..start, head);
        }
        self.encoder.leave(self.outer_depth)
    }
}

macro_rules! seq_like {
    ($($name:ident $method:ident),*) => {$(
        impl ser::$name for Seq<'_, '_> {
            type Ok = ();
            type Error = Error;
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.element(value)
            }
            fn end(self) -> Result<()> {
                self.finish()
            }
        }
    )*};
}

seq_like!(
    SerializeSeq serialize_element,
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field
);

/// Initial capacity of the field stack: enough for a small request with its nested structs.
const INITIAL_FIELD_CAPACITY: usize = 16;

/// A field in the buffer.
struct Field {
    /// The first 8 bytes of the name as a number, for fast comparison.
    name_prefix: u64,
    name: Range<usize>,
    /// Name and value.
    entry: Range<usize>,
}

/// A map whose entries are sorted by name once all have been written.
struct Sorter {
    /// Offset of the map's header.
    start: usize,
    /// Offset of the first entry.
    body: usize,
    /// Index of the first entry in [`Encoder::fields`].
    first_field: usize,
    /// The entry count written in the header.
    expected: usize,
}

impl Encoder<'_> {
    /// Starts a sorted map. The final number of entries may differ from `expected`.
    fn sorter(&mut self, expected: usize) -> Result<Sorter> {
        let start = self.out.len();
        header(self.out, 0x80, expected)?;
        self.fields.reserve(if self.fields.is_empty() { INITIAL_FIELD_CAPACITY } else { expected });
        Ok(Sorter { start, body: self.out.len(), first_field: self.fields.len(), expected })
    }

    /// Marks the start of an entry.
    fn begin_field(&mut self) {
        let here = self.out.len();
        self.fields.push(Field { name_prefix: 0, name: here..here, entry: here..here });
    }

    /// Marks the end of the entry's name.
    fn end_name(&mut self) {
        let field = self.fields.last_mut().expect("begun");
        let marker = match self.out[field.entry.start] {
            0xda => 3,
            0xdb => 5,
            _ => 1,
        };
        field.name = field.entry.start + marker..self.out.len();
        let name = &self.out[field.name.clone()];
        let mut first = [0; 8];
        let len = name.len().min(first.len());
        first[..len].copy_from_slice(&name[..len]);
        field.name_prefix = u64::from_be_bytes(first);
    }

    /// Marks the end of the entry.
    fn end_field(&mut self) {
        self.fields.last_mut().expect("begun").entry.end = self.out.len();
    }

    /// Sorts the map's entries and corrects its header.
    fn sort(&mut self, Sorter { start, body, first_field: first, expected }: Sorter) -> Result<()> {
        let (out, fields) = (&mut *self.out, &mut self.fields[first..]);
        let order = |a: &Field, b: &Field| {
            a.name_prefix.cmp(&b.name_prefix).then_with(|| out[a.name.clone()].cmp(&out[b.name.clone()]))
        };
        if !fields.is_sorted_by(|a, b| order(a, b).is_le()) {
            fields.sort_by(order);
            self.sorted.clear();
            self.sorted.reserve(out.len() - body);
            fields.iter().for_each(|field| self.sorted.extend_from_slice(&out[field.entry.clone()]));
            out[body..].copy_from_slice(&self.sorted);
        }
        if fields.len() != expected {
            let mut head = Vec::with_capacity(5);
            header(&mut head, 0x80, fields.len())?;
            out.splice(start..body, head);
        }
        self.fields.truncate(first);
        Ok(())
    }
}

/// The fields of a struct.
pub struct Fields<'a, 'b> {
    encoder: &'a mut Encoder<'b>,
    outer_depth: usize,
    sorter: Sorter,
}

impl ser::SerializeStruct for Fields<'_, '_> {
    type Ok = ();
    type Error = Error;
    fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<()> {
        self.encoder.begin_field();
        self.encoder.raw(key.as_bytes())?;
        self.encoder.end_name();
        value.serialize(&mut *self.encoder)?;
        self.encoder.end_field();
        Ok(())
    }
    fn end(self) -> Result<()> {
        self.encoder.sort(self.sorter)?;
        self.encoder.leave(self.outer_depth)
    }
}

impl ser::SerializeStructVariant for Fields<'_, '_> {
    type Ok = ();
    type Error = Error;
    fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<()> {
        ser::SerializeStruct::serialize_field(self, key, value)
    }
    fn end(self) -> Result<()> {
        ser::SerializeStruct::end(self)
    }
}

/// A map; one of unknown length is a struct with flattened parts and is sorted like a struct.
pub struct Map<'a, 'b> {
    encoder: &'a mut Encoder<'b>,
    outer_depth: usize,
    sorter: Option<Sorter>,
}

impl ser::SerializeMap for Map<'_, '_> {
    type Ok = ();
    type Error = Error;
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        if self.sorter.is_none() {
            return key.serialize(&mut *self.encoder);
        }
        self.encoder.begin_field();
        key.serialize(&mut *self.encoder)?;
        self.encoder.end_name();
        Ok(())
    }
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        value.serialize(&mut *self.encoder)?;
        if self.sorter.is_some() {
            self.encoder.end_field();
        }
        Ok(())
    }
    fn end(self) -> Result<()> {
        if let Some(sorter) = self.sorter {
            self.encoder.sort(sorter)?;
        }
        self.encoder.leave(self.outer_depth)
    }
}
