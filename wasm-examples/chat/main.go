// Chat is the inference service behind meshctl serve. It runs a language model, or one stage of it, with continuous
// batching. Package service describes its arguments and inputs.
package main

import "idlemesh/wasm-examples/chat/service"

func main() { service.Run(nil) }
