package replica

import (
	"slices"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
)

// A route leads from a model's name to the service that runs it. Models that differ only in their adapter share a
// service.
type route struct {
	model   *catalogue.Entry
	service *service
}

// versions returns what the replicas of each service should run.
func (p *Pool) versions() (all []*catalogue.Entry) {
	if p.cfg.ShareBases {
		return catalogue.ShareBases(p.list())
	}
	for _, e := range p.list() {
		all = append(all, &e)
	}
	return all
}

// serviceNameLocked returns the name of the service for one of the versions. It prefers a member whose service
// has replicas, because those go on serving until their replacements are ready.
func (p *Pool) serviceNameLocked(e *catalogue.Entry) string {
	for _, m := range e.Members() {
		if s := p.services[m.Name]; s != nil && s.count(func(r *replica) bool { return !r.draining }) > 0 {
			return m.Name
		}
	}
	return e.Name
}

// replaceModelLocked makes e the newest version. Requests for a model that e does not include stay with the version
// before.
func (s *service) replaceModelLocked(e *catalogue.Entry) {
	streams := slices.Clone(s.waiting)
	for _, r := range s.replicas {
		streams = append(streams, r.streams...)
	}
	for _, st := range streams {
		if st.version == nil && st.modelIn(e) == nil {
			st.version = s.model
		}
	}
	s.model = e
}

// modelIn returns the stream's model among those of a version, or nil.
func (st *stream) modelIn(version *catalogue.Entry) *catalogue.Entry {
	m, _ := version.Member(st.group.model)
	return m
}

// selectAdapter gives the request the number that its adapter has on the stream's replica.
func (st *stream) selectAdapter() {
	_, n := st.replica.model.Member(st.group.model)
	if n == st.adapter {
		return
	}
	if r, err := protocol.Decode[protocol.Request](st.Request); err == nil { // Otherwise the module refuses it.
		r.Options.Adapter = n
		st.Request, st.adapter = protocol.Encode(r), n
	}
}
