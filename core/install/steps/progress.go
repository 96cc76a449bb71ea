package steps

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// StepTimeout is the time limit for one step. The "admit" step gets admitTimeout instead, because it may wait
// for a person to approve a code, which is valid for ten minutes.
const (
	StepTimeout  = 5 * time.Minute
	admitTimeout = 12 * time.Minute
)

// stepFunc does the work of one step. It returns whether the step was already done, and an optional detail to
// show to the person.
type stepFunc func(ctx context.Context) (skipped bool, detail string, err error)

// NamedStep is one row of an operation's table of steps.
type NamedStep struct {
	Name string
	Do   stepFunc
}

// StepRunner runs the steps of one operation. It reports each step, and collects them in the result document.
type StepRunner struct {
	deps   *Deps
	Result *wire.InstallResult
}

// NewStepRunner returns the progress of an operation that has not run a step yet.
func (d *Deps) NewStepRunner(host string) *StepRunner {
	return &StepRunner{deps: d, Result: &wire.InstallResult{Schema: wire.SchemaInstall, SSHHost: host, Steps: []wire.InstallStep{}}}
}

// RunStep runs do() as one step, and records the result.
func (r *StepRunner) RunStep(ctx context.Context, name string, do stepFunc) error {
	limit := StepTimeout
	if name == "admit" {
		limit = admitTimeout
	}

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	begin := time.Now()
	r.deps.Progressf("%s", name)
	skipped, detail, err := do(ctx)
	s := wire.InstallStep{Name: name, Status: wire.StepOK, DurationMS: time.Since(begin).Milliseconds(), Detail: detail}
	switch {
	case err != nil:
		s.Status = wire.StepFailed
		s.Detail = err.Error()
	case skipped:
		s.Status = wire.StepSkipped
	}

	r.reportStep(s)
	return err
}

// changingSteps change the machine or its record, unless they are skipped. The other steps only check or wait.
var changingSteps = []string{"admit", "upload", "verify", "credential", StepService, stepRestart, "rollback", "delete", "files", "keys"}

func (r *StepRunner) reportStep(s wire.InstallStep) {
	if s.Status == wire.StepOK && slices.Contains(changingSteps, s.Name) {
		r.Result.Changed = true
	}
	r.Result.Steps = append(r.Result.Steps, s)
	r.deps.OnStep(s)
}

// RunSimpleStep runs a step that is never skipped and has no detail.
func (r *StepRunner) RunSimpleStep(ctx context.Context, name string, do func(context.Context) error) error {
	return r.RunStep(ctx, name, func(ctx context.Context) (bool, string, error) { return false, "", do(ctx) })
}

// RunSteps runs a table of steps, and stops at the first one that fails.
func (r *StepRunner) RunSteps(ctx context.Context, table []NamedStep) error {
	for _, s := range table {
		if err := r.RunStep(ctx, s.Name, s.Do); err != nil {
			return err
		}
	}
	return nil
}
