package node_test

import (
	"context"
	"io"
	"net"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/worker"
)

// inflatingWorker starts a worker that reports a thousand times the fuel actually used. Tests use it to simulate
// overbilling or an hour of work.
func inflatingWorker(ctx context.Context) (*sandbox.Process, error) {
	return rewritingWorker(ctx, inflateFuel)
}

// rewritingWorker starts a worker whose frames reach the agent with the bodies that rewrite returns.
func rewritingWorker(ctx context.Context, rewrite func(frame.Frame) []byte) (*sandbox.Process, error) {
	p, err := worker.InProcess(ctx)
	if err != nil {
		return nil, err
	}
	agent, far := net.Pipe()
	go func() {
		defer p.Conn.Close()
		_, _ = io.Copy(p.Conn, far)
	}()
	told := make(chan struct{})
	go func() {
		defer close(told)
		defer far.Close()
		from, to := frame.NewConn(p.Conn), frame.NewConn(far)
		for {
			f, err := from.Receive()
			if err == nil {
				err = to.SendBody(f.Type, f.Run, rewrite(f))
			}
			if err != nil {
				return
			}
		}
	}()
	wait := p.Wait
	return &sandbox.Process{Conn: agent, Kill: p.Kill, Wait: func() error { <-told; return wait() }}, nil
}

// inflateFuel returns the body of a worker's frame, with the reported fuel usage multiplied by 1000.
func inflateFuel(f frame.Frame) []byte {
	var (
		u    sandbox.Usage
		r    sandbox.Result
		body any
	)
	switch {
	case f.Type == frame.TypeUsage && f.Into(&u) == nil:
		u.Fuel *= 1000
		body = u
	case f.Type == frame.TypeDone && f.Into(&r) == nil:
		r.Usage.Fuel *= 1000
		body = r
	default:
		return f.Body
	}
	b, err := frame.Encode(body)
	if err != nil {
		panic(err)
	}
	return b
}
