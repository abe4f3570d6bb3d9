//! Canonical Huffman codes of limited length (RFC 1951, 3.2.2).

/// The code of one symbol. An unused symbol has the length 0.
#[derive(Clone, Copy, Default)]
pub(super) struct Code {
    /// The first bit is the lowest.
    pub(super) bits: u32,
    pub(super) length: u8,
}

/// A complete code for symbols that occur this often, with at most `limit` bits each.
pub(super) fn codes(counts: &[u32], limit: u8) -> Vec<Code> {
    // Some decoders refuse a code with fewer than two symbols.
    let is_used = |(count, symbol): &(u32, usize)| *count > 0 || *symbol < 2;
    let mut used: Vec<(u32, usize)> = counts.iter().copied().zip(0..).filter(is_used).collect();
    used.sort_unstable();
    let mut weights: Vec<u32> = used.iter().map(|(count, _)| *count.max(&1)).collect();
    let mut lengths = depths(&weights);
    while lengths.iter().any(|length| *length > limit) {
        // Flatter weights give a flatter tree.
        weights.iter_mut().for_each(|weight| *weight = weight.div_ceil(2));
        lengths = depths(&weights);
    }
    let (mut codes, mut next) = (vec![Code::default(); counts.len()], [0u32; 17]);
    for ((_, symbol), length) in used.into_iter().zip(lengths) {
        codes[symbol].length = length;
        next[usize::from(length) + 1] += 1;
    }
    for length in 2..next.len() {
        next[length] = (next[length] + next[length - 1]) << 1;
    }
    for code in codes.iter_mut().filter(|code| code.length > 0) {
        let number = &mut next[usize::from(code.length)];
        code.bits = number.reverse_bits() >> (32 - code.length);
        *number += 1;
    }
    codes
}

/// The depth of each leaf in the Huffman tree of at least two ascending weights.
fn depths(leaves: &[u32]) -> Vec<u8> {
    let nodes = 2 * leaves.len() - 1;
    let (mut weights, mut parents) = (Vec::with_capacity(nodes), vec![0; nodes]);
    weights.extend_from_slice(leaves);
    // Inner nodes arise in ascending order too, so the lightest node is the first unused one of either kind.
    let (mut leaf, mut inner) = (0, leaves.len());
    for node in leaves.len()..nodes {
        let mut sum = 0;
        for _ in 0..2 {
            let takes_leaf = leaf < leaves.len() && (inner == node || weights[leaf] <= weights[inner]);
            let child = if takes_leaf { &mut leaf } else { &mut inner };
            (sum, parents[*child]) = (sum + weights[*child], node);
            *child += 1;
        }
        weights.push(sum);
    }
    let mut depths = vec![0; nodes];
    for node in (0..nodes - 1).rev() {
        depths[node] = depths[parents[node]] + 1;
    }
    depths.truncate(leaves.len());
    depths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skewed_counts_give_a_complete_code_within_the_limit() {
        let doubling: Vec<u32> = (0..19).map(|bit| 1 << bit).collect();
        for (counts, limit) in [(&doubling[..], 7), (&doubling, 15), (&[0, 0, 0], 7), (&[0, 0, 9], 7)] {
            let lengths: Vec<u8> = codes(counts, limit).iter().map(|code| code.length).collect();
            let share = |length: &u8| if *length > 0 { 1u32 << (limit - length) } else { 0 };
            assert_eq!(lengths.iter().map(share).sum::<u32>(), 1 << limit, "{lengths:?}");
            assert!(counts.iter().zip(&lengths).all(|(count, length)| *count == 0 || *length > 0));
        }
    }
}
