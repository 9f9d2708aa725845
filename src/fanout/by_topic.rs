//! A value for each topic, by its index. Pages are allocated one by one, whereas growing a hash table would take one long
//! step.

/// The topics of one page. With more, a single new topic would allocate more. With fewer, the list of pages would be
/// longer.
const PAGE_TOPICS: usize = 512;

#[derive(Default)]
pub(crate) struct ByTopic<T> {
    pages: Vec<Vec<T>>,
}

impl<T: Default> ByTopic<T> {
    pub(crate) fn get(&self, index: u32) -> Option<&T> {
        self.pages.get(index as usize / PAGE_TOPICS)?.get(index as usize % PAGE_TOPICS)
    }

    /// Returns the value of a topic, which begins as the default.
    #[inline]
    pub(crate) fn entry(&mut self, index: u32) -> &mut T {
        let page = index as usize / PAGE_TOPICS;
        if self.pages.get(page).is_none_or(Vec::is_empty) {
            self.add_page(page);
        }
        &mut self.pages[page][index as usize % PAGE_TOPICS]
    }

    #[cold]
    fn add_page(&mut self, page: usize) {
        self.pages.resize_with(self.pages.len().max(page + 1), Vec::new);
        self.pages[page].resize_with(PAGE_TOPICS, T::default);
    }

    pub(crate) fn page_count(&self) -> usize {
        self.pages.iter().filter(|page| !page.is_empty()).count()
    }
}
