package install

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// stepTimeout is the time limit for one step. The "admit" step gets admitTimeout instead, because it may wait
// for a person to approve a code, which is valid for ten minutes.
const (
	stepTimeout  = 5 * time.Minute
	admitTimeout = 12 * time.Minute
)

// stepFunc does the work of one step. It returns whether the step was already done, and an optional detail to
// show to the person.
type stepFunc func(ctx context.Context) (skipped bool, detail string, err error)

// namedStep is one row of an operation's table of steps.
type namedStep struct {
	name string
	do   stepFunc
}

// progress runs the steps of one operation. It reports each step, and collects them in the result document.
type progress struct {
	env *Env
	doc *wire.Install
}

func (e *Env) newProgress(host string) *progress {
	return &progress{env: e, doc: &wire.Install{Schema: wire.SchemaInstall, Host: host, Steps: []wire.Step{}}}
}

// step runs do() as one step, and records the result.
func (p *progress) step(ctx context.Context, name string, do stepFunc) error {
	limit := stepTimeout
	if name == "admit" {
		limit = admitTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	begin := time.Now()
	p.env.Notice("%s", name)
	skipped, detail, err := do(ctx)
	s := wire.Step{Name: name, Status: wire.StepOK, MS: time.Since(begin).Milliseconds(), Detail: detail}
	switch {
	case err != nil:
		s.Status = wire.StepFailed
		s.Detail = err.Error()
	case skipped:
		s.Status = wire.StepSkipped
	}
	p.doc.Steps = append(p.doc.Steps, s)
	p.env.Report(s)
	return err
}

// require runs a step that is never skipped and has no detail.
func (p *progress) require(ctx context.Context, name string, do func(context.Context) error) error {
	return p.step(ctx, name, func(ctx context.Context) (bool, string, error) { return false, "", do(ctx) })
}

// steps runs a table of steps, and stops at the first one that fails.
func (p *progress) steps(ctx context.Context, table []namedStep) error {
	for _, s := range table {
		if err := p.step(ctx, s.name, s.do); err != nil {
			return err
		}
	}
	return nil
}
