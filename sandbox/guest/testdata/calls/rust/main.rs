//! This durable service moves the first four bytes of a request to its end. The rest passes through the device.

#[unsafe(no_mangle)]
pub extern "C" fn serve() {
    idlemesh::serve_call(|call| {
        let mut head = [0; 4];
        let rest = call.size() - head.len();
        let buffer = idlemesh::Buffer::alloc(call.size() as u64).unwrap();
        assert_eq!(call.read_at(call.size() - 1, &mut head), 1);
        assert_eq!(call.read_at(usize::MAX, &mut head), 0);
        assert!(call.copy_to_device(&buffer, 5, 4, rest).is_err());

        call.read_at(0, &mut head);
        call.copy_to_device(&buffer, 1, 4, rest).unwrap();
        call.write_from_device(&buffer, 1, rest).unwrap();
        call.write(&head);
    });
}
