//! This durable service replies with the number of bytes in all of its requests.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static TOTAL: AtomicUsize = AtomicUsize::new(0);

#[unsafe(no_mangle)]
pub extern "C" fn serve() {
    idlemesh::serve(|request| {
        let total = TOTAL.fetch_add(request.len(), Relaxed) + request.len();
        format!("{total}\n").into_bytes()
    });
}
