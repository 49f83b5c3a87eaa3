//! Collecting into a B-tree. `collect` sorts first, and compiles a whole sort for each type of iterator.

pub(crate) trait CollectTree: Iterator + Sized {
    /// As `collect`, but by inserting.
    fn collect_tree<T: Default + Extend<Self::Item>>(self) -> T {
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
