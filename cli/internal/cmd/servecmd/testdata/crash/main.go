// Crash is a chat module without a model. It writes one letter for each token, and exits on the prompt "poison".
package main

import (
	"fmt"
	"os"

	"idlemesh/gpu/model/protocol"
	"idlemesh/sandbox/guest"
)

func main() {
	fmt.Println(protocol.Signature)
	left := map[uint64]int{}
	guest.Serve(func(b []byte) []byte {
		call, _ := protocol.Decode[protocol.Call](b)
		for _, s := range call.Start {
			r, _ := protocol.Decode[protocol.Request](s.Request)
			left[s.ID] = r.MaxTokens - len(s.Written)
			if r.Text == "poison" {
				os.Exit(2)
			}
		}
		var reply protocol.Reply
		for id := range left {
			ev := protocol.Event{ID: id, Kind: protocol.Wrote, Text: []byte("x")}
			if left[id]--; left[id] < 0 {
				ev.Kind, ev.Text = protocol.Cut, nil
				delete(left, id)
			}
			reply.Events = append(reply.Events, ev)
		}
		return protocol.Encode(reply)
	})
}
