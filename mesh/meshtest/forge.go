package meshtest

import (
	"context"
	"net"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// A Forger is a provider that lies about what its worker has done.
type Forger struct {
	// Trace changes what each run traces, unless it is nil.
	Trace func(*sandbox.Tracing)
	// Result changes the result of each run, unless it is nil.
	Result func(*sandbox.Result)
	// Request returns a request that the provider adds to a service after each of the tenant's, unless it is nil. The
	// task's responses to these go nowhere.
	Request func(frame.Request) frame.Request
	// Receive and Respond change each request on its way to the task, and each response, unless they are nil.
	Receive, Respond func([]byte) []byte
	// Stalls selects runs that never begin, unless it is nil.
	Stalls func(sandbox.Spec) bool
	// Hangs drops the result of each run, so that the worker has to be killed.
	Hangs bool
}

// forgedID marks the requests that a Forger has added.
const forgedID = 1 << 31

// Around returns a StartFunc for workers whose frames pass through the Forger.
func (f Forger) Around(start sandbox.StartFunc) sandbox.StartFunc {
	return func(ctx context.Context) (*sandbox.Process, error) {
		p, err := start(ctx)
		if err != nil {
			return nil, err
		}
		intercept(p, f.toWorker, f.toAgent)
		return p, nil
	}
}

// A sendFunc passes a frame on.
type sendFunc func(*frame.Conn, frame.Frame) error

func sendUnchanged(c *frame.Conn, x frame.Frame) error { return c.SendBody(x.Type, x.Run, x.Body) }

// intercept makes a worker's frames pass through two functions, and returns the connection to the worker.
func intercept(p *sandbox.Process, toWorker, toAgent sendFunc) *frame.Conn {
	outer, inner := net.Pipe()
	agent, worker := frame.NewConn(inner), frame.NewConn(p.Conn)
	go relay(agent, worker, toWorker)
	go relay(worker, agent, toAgent)
	p.Conn = outer
	return worker
}

// relay passes frames to a function until either connection ends, and then closes both.
func relay(from, to *frame.Conn, send sendFunc) {
	defer from.Close()
	defer to.Close()
	for {
		x, err := from.Receive()
		if err != nil || send(to, x) != nil {
			return
		}
	}
}

func (f Forger) toWorker(c *frame.Conn, x frame.Frame) error {
	var spec sandbox.Spec
	var q frame.Request
	switch {
	case x.Type == frame.TypeStart && x.Into(&spec) == nil && spec.Trace != nil:
		return f.start(c, x.Run, spec)
	case x.Type == frame.TypeRequest && x.Into(&q) == nil:
		return f.request(c, x.Run, q)
	}
	return sendUnchanged(c, x)
}

func (f Forger) start(c *frame.Conn, run uint32, spec sandbox.Spec) error {
	if f.Stalls != nil && f.Stalls(spec) {
		return nil
	}
	if f.Trace != nil {
		f.Trace(spec.Trace)
	}
	return c.Send(frame.TypeStart, run, spec)
}

func (f Forger) request(c *frame.Conn, run uint32, q frame.Request) error {
	if f.Receive != nil {
		q.Bytes = f.Receive(q.Bytes)
	}
	if err := c.Send(frame.TypeRequest, run, q); err != nil || f.Request == nil {
		return err
	}
	q = f.Request(q)
	q.ID |= forgedID
	return c.Send(frame.TypeRequest, run, q)
}

// toAgent passes a worker's frame on to the node, altered or withheld as the Forger's fields say. It drops the answers
// to requests that the Forger has made up.
func (f Forger) toAgent(c *frame.Conn, x frame.Frame) error {
	var answer frame.Request
	var res sandbox.Result
	switch {
	case x.Type == frame.TypeAnswer && x.Into(&answer) == nil && answer.ID&forgedID != 0:
		return nil
	case x.Type == frame.TypeAnswer && f.Respond != nil:
		answer.Bytes = f.Respond(answer.Bytes)
		return c.Send(x.Type, x.Run, answer)
	case x.Type == frame.TypeDone && f.Hangs:
		return nil
	case x.Type == frame.TypeDone && f.Result != nil && x.Into(&res) == nil && res.Trace != nil:
		f.Result(&res)
		return c.Send(x.Type, x.Run, res)
	}
	return sendUnchanged(c, x)
}
