// Multichat is the chat module for a model that is split over the GPUs of one node. It is a separate module because
// nodes of older releases refuse any module that can select a device.
package main

import (
	"idlemesh/sandbox/guest"
	"idlemesh/wasm-examples/chat/service"
)

func main() { service.Run(guest.SetDevice) }
