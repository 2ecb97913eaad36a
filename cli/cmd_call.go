package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

func (t commands) callCommand() *cli.Command {
	return t.singleJobCommand("call", "Send a request to a job that runs as a service",
		`job=$(meshctl submit echo --service -o name)
meshctl call $job --data "hello"
meshctl call $job --data @request.json
meshctl job cancel $job`, t.call,
		&cli.StringFlag{Name: "data", Usage: "Request body: `TEXT`, @FILE, or - for stdin"})
}

func (t commands) call(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	data, err := t.requestData(c.String("data"))
	if err != nil {
		return err
	}
	answer, err := callWithRetry(ctx, cl, info, data)
	if err == nil {
		_, err = t.Out.Write(answer)
	}
	return err
}

// callWithRetry calls a service, retrying while it has no node yet or its request queue is full.
func callWithRetry(ctx context.Context, cl *client.Client, info wire.JobInfo, data []byte) ([]byte, error) {
	for {
		answer, err := cl.Call(ctx, info.Job, data)
		if !wire.Is(err, wire.Unavailable) {
			return answer, err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (t commands) requestData(text string) ([]byte, error) {
	from := io.Reader(strings.NewReader(text))
	if name, file := strings.CutPrefix(text, "@"); file {
		f, err := os.Open(name)
		if err != nil {
			return nil, term.Usage("", "call: %v", err)
		}
		defer f.Close()
		from = f
	} else if text == "-" {
		from = t.In
	}
	b, err := io.ReadAll(io.LimitReader(from, sandbox.MaxRequest+1))
	if err == nil && len(b) > sandbox.MaxRequest {
		err = term.Usage("", "call: %s: the request exceeds the limit of %d KiB",
			fmt.Sprintf("%.40q", text), sandbox.MaxRequest>>10)
	}
	return b, err
}
