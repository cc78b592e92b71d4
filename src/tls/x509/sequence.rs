//! A DER `SEQUENCE` as a list of encoded elements, for fields that must be copied or compared byte for byte.

/// The elements of a sequence, which must have exactly `N` and be followed by nothing.
pub(super) fn split<const N: usize>(der: &[u8]) -> yasna::ASN1Result<[Vec<u8>; N]> {
    yasna::parse_der(der, |reader| {
        reader.read_sequence(|reader| {
            let mut elements = [const { Vec::new() }; N];
            for element in &mut elements {
                *element = reader.next().read_der()?;
            }
            Ok(elements)
        })
    })
}

/// The sequence of these encoded elements.
pub(super) fn join(elements: &[&[u8]]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| elements.iter().for_each(|element| writer.next().write_der(element)));
    })
}
