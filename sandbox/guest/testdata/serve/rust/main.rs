//! This durable service moves the first four bytes of a request to its end, in the module's memory.

#[unsafe(no_mangle)]
pub extern "C" fn serve() {
    idlemesh::serve(|request| [&request[4..], &request[..4]].concat());
}
