//! Remembers a function's last result, for values that stay the same over the events of a batch.

/// The last input and its result.
#[derive(Debug, Default)]
pub struct Memo<T>(Option<(Vec<u8>, T)>);

impl<T> Memo<T> {
    /// The result for `input`. `compute` must depend on nothing else.
    pub fn get(&mut self, input: &[u8], compute: impl FnOnce() -> T) -> &T {
        self.0.take_if(|(last, _)| last != input);
        &self.0.get_or_insert_with(|| (input.to_vec(), compute())).1
    }
}
