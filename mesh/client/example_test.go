package client_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// This example submits a module, waits for the job, and prints each task's standard output.
func Example() {
	ctx := context.Background()
	c, stop := startLocalMesh(ctx)
	defer stop()

	job, err := c.Submit(ctx, client.Request{Name: "hello", Module: module, Shards: 2})
	if err != nil {
		log.Fatal(err)
	}
	for event, err := range c.Watch(ctx, job.Job, false) {
		if err != nil {
			log.Fatal(err)
		}
		if event.Err != nil {
			log.Fatal(event.Err)
		}
	}
	for task, err := range c.Tasks(ctx, job.Job) {
		if err != nil || task.Receipt == nil {
			log.Fatalf("task %d has no result: %v", task.Shard, err)
		}
		outputs, err := c.Manifest(ctx, task.Receipt.Value)
		if err != nil {
			log.Fatal(err)
		}
		if err := c.Read(ctx, outputs.Stdout, 0, os.Stdout, nil); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// hello
	// hello
}

// This example proves that a job is recorded in the ledger. It verifies the job's entry against a tree head signed by
// the keepers.
func ExampleClient_Prove() {
	ctx := context.Background()
	c, stop := startLocalMesh(ctx)
	defer stop()

	job, err := c.Submit(ctx, client.Request{Name: "hello", Module: module})
	if err != nil {
		log.Fatal(err)
	}
	proof, err := c.Prove(ctx, job.Entry)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("proved:", proof.Index == job.Entry)
	// Output: proved: true
}

// This example branches on the code of an error.
func ExampleClient_Submit_insufficientFunds() {
	ctx := context.Background()
	c, stop := startLocalMesh(ctx)
	defer stop()

	_, err := c.Submit(ctx, client.Request{Name: "hello", Module: module, MaxTotal: 1000 * record.Credit})
	fmt.Println("insufficient funds:", wire.Is(err, wire.Funds))
	// Output: insufficient funds: true
}
