//! A value for each topic, by its index. Pages are allocated one by one, and grow as needed, whereas growing a hash
//! table would take one long step.

/// The topics of one page. With more, a single new topic would allocate more. With fewer, the list of pages would be
/// longer.
const PAGE_TOPICS: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct ByTopic<T> {
    pages: Vec<Vec<T>>,
}

impl<T: Default> ByTopic<T> {
    #[inline]
    pub(crate) fn get(&self, index: u32) -> Option<&T> {
        self.pages.get(index as usize / PAGE_TOPICS)?.get(index as usize % PAGE_TOPICS)
    }

    /// Returns the value of a topic, which begins as the default.
    #[inline]
    pub(crate) fn entry(&mut self, index: u32) -> &mut T {
        let (page, at) = (index as usize / PAGE_TOPICS, index as usize % PAGE_TOPICS);
        if self.pages.get(page).is_none_or(|values| values.len() <= at) {
            self.grow(page, at);
        }
        &mut self.pages[page][at]
    }

    /// Only the first page begins small, because most feeds have few topics.
    #[cold]
    fn grow(&mut self, page: usize, at: usize) {
        self.pages.resize_with(self.pages.len().max(page + 1), Vec::new);
        self.pages[page]
            .resize_with(if page == 0 { (at + 1).next_power_of_two() } else { PAGE_TOPICS }, T::default);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pages.iter().map(|page| size_of_val(&page[..])).sum()
    }

    pub(crate) fn page_count(&self) -> usize {
        self.pages.iter().filter(|page| !page.is_empty()).count()
    }
}
