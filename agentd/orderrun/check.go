package orderrun

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/rmtree"
)

// stepCheck runs the script that verifies as it will run after the order has ended.
const stepCheck = "check"

// undoneVariable tells a script that it verifies an undo.
const undoneVariable = "FLEET_UNDONE=1"

// ReleaseChecks has the checks that concern the order of a release. Each can be nil.
type ReleaseChecks struct {
	OwnVersion      *VerifyScript `json:"own"`
	PreviousVersion *VerifyScript `json:"previous"` // of the version that the machine has; it judges the undo
	// EachFileDir is where OwnVersion expects the machine's entry.
	EachFileDir wire.Exact `json:"each_dir"`
}

// VerifyScript is the script that verifies a version, in the form in which it runs every minute.
type VerifyScript struct {
	Script     []byte       `json:"script"`
	ScriptPath wire.Exact   `json:"path"` // of a file with the script
	Argv       []wire.Exact `json:"argv"`
	Env        []wire.Exact `json:"env"` // all variables, as K=V
	Dir        wire.Exact   `json:"dir"`
}

// Format implements fmt.Formatter, because a check contains secrets.
func (VerifyScript) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[check]") }

// Command returns the Args, Dir and Env of the check. The first argument is the path of the program.
func (s *VerifyScript) Command() (*exec.Cmd, error) {
	program, argv, err := shim.ScriptCommand(s.Script, string(s.ScriptPath), plainStrings(s.Argv), string(s.Dir))
	if err != nil {
		return nil, err
	}
	argv[0] = program
	return &exec.Cmd{Args: argv, Dir: string(s.Dir), Env: plainStrings(s.Env)}, nil
}

func plainStrings(exact []wire.Exact) (plain []string) {
	for _, s := range exact {
		plain = append(plain, string(s))
	}
	return plain
}

// stageHealthCheckFile gives the check a copy of the machine's entry, which outlasts the order's files.
func (c *carrier) stageHealthCheckFile() error {
	checks := c.plan.Checks
	if checks == nil || checks.OwnVersion == nil || c.plan.EachFile == nil {
		return nil
	}

	dir := string(checks.EachFileDir)
	if err := errors.Join(rmtree.Remove(dir), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}

	if err := c.plan.EachFile.unpack(dir+".new", dir); err != nil {
		return err
	}

	return shim.SyncTree(filepath.Dir(dir))
}

// currentVerifyStep returns the step that verifies now and the name of its script, or "" if reaching the plane suffices. The
// script of a new version cannot judge the previous version.
func (p *phaseRunner) currentVerifyStep() (step string, name wire.Exact) {
	switch {
	case p.isUndoing() && p.healthChecks != nil && p.healthChecks.PreviousVersion != nil:
		return wire.PhaseUndoVerify, "the previous version's health check"
	case p.isUndoing() && p.healthChecks != nil, p.phases.Verify == nil:
		return "", ""
	case p.isUndoing():
		return wire.PhaseUndoVerify, p.phases.Verify.Name
	}
	return wire.PhaseVerify, p.phases.Verify.Name
}

// tryStandaloneCheck runs the check of a verified version in its permanent form. It returns a warning if only that form
// fails, and an error if the verification now fails too. A second try keeps one hiccup from costing the machine its check.
func (p *phaseRunner) tryStandaloneCheck(ctx context.Context) (warning string, err error) {
	passes := func() bool { return p.machine.runStepQuietly(ctx, stepCheck, tryTimeout).ExitCode == 0 }
	hasOwnCheck := p.healthChecks != nil && p.healthChecks.OwnVersion != nil
	if p.isUndoing() || !hasOwnCheck || passes() {
		return "", nil
	}

	err = p.tryVerifyScript(ctx, tryTimeout, true)
	if err == nil && passes() {
		return "", nil
	}

	if disturbed := p.checkNoSleepOrStop(ctx); disturbed != nil {
		return "", disturbed
	}
	if err != nil {
		return "", fmt.Errorf("verification passed at first, then failed: %w", err)
	}

	p.machine.printf("warning: %s fails without the order's files, so the machine will not keep it as a health check", p.phases.Verify.Name)
	return wire.WarningCheckNotKept, nil
}
