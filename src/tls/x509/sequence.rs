//! A DER `SEQUENCE` as a list of encoded elements, for fields that must be copied or compared byte
//! for byte.

/// Splits a sequence into its elements. It must have exactly `N`, with no trailing data.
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

/// Joins encoded elements into a sequence.
pub(super) fn join(elements: &[&[u8]]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| elements.iter().for_each(|element| writer.next().write_der(element)));
    })
}
