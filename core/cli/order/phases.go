package order

import (
	"fmt"
	"time"

	"fleet.example/fleet/core/cli/support/scriptfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// phasesHelp explains the flags of phaseOptions in RolloutsTopic.
const phasesHelp = `With --verify, --soak, --undo, --within or --reboot, the machine checks that the change worked.
After the command and any reboot, it must reach the plane again and pass --verify, both within
the --within time. --verify is retried every 5 seconds. It must then keep passing for the --soak
time, and the machine must reach the plane once more. With --undo or --reboot, the soak defaults
to 15 seconds and lasts at least one second.

If any step fails, the machine runs --undo automatically and verifies again with FLEET_UNDONE=1.
For a release, it uses the previous version's health check for that. The order then fails with
the code undone or undo_failed, or with unverified if there is no --undo. This process resumes
after a power failure.

Both scripts receive the order's files and variables, and the arguments of --script. These flags
imply --max-failed 1. --reboot implies --alone, requires root or passwordless sudo, and waits up
to 15 minutes for programs that block shutdown.`

// phaseOptions holds the flags for wire.OrderPhases.
type phaseOptions struct {
	verifyScriptFile, undoScriptFile string
	verifySet, undoSet               bool
	verifyTimeout, soak              time.Duration
	verifyTimeoutSet, soakSet        bool
	reboot                           bool
}

func (o *phaseOptions) flags() command.Flags {
	return command.Flags{
		command.String(&o.verifyScriptFile, "verify", "", "succeed only if the local script `FILE` passes on the machine afterwards").TrackSet(&o.verifySet),
		command.Duration(&o.verifyTimeout, "within", wire.DefaultVerifyTimeout,
			"give the machine `D` to reach the plane again and to pass --verify").TrackSet(&o.verifyTimeoutSet),
		command.Duration(&o.soak, "soak", 0, "succeed only if --verify keeps passing for `D` (default: 15s with --undo or --reboot)").TrackSet(&o.soakSet),
		command.String(&o.undoScriptFile, "undo", "", "run the local script `FILE` on the machine if the command or its verification fails").TrackSet(&o.undoSet),
		command.Bool(&o.reboot, "reboot", "reboot after the command and after an undo, and verify after the boot"),
	}
}

func (o *phaseOptions) anyGiven() bool {
	hasScript := o.verifySet || o.undoSet
	hasDuration := o.verifyTimeoutSet || o.soakSet
	return hasScript || hasDuration || o.reboot
}

// check rejects bad values. "repair" is the value of --repair.
func (o *phaseOptions) check(repair bool) error {
	switch {
	case o.verifySet && isEmptyOrStdin(o.verifyScriptFile), o.undoSet && isEmptyOrStdin(o.undoScriptFile):
		return fault.Usagef("--verify and --undo need a file name")
	case o.verifyTimeout < time.Second:
		return fault.Usagef("--within must be at least 1s")
	case o.soak < 0 || max(o.verifyTimeout, o.soak) > wire.MaxPhaseTime:
		return fault.Usagef("--within and --soak can be at most %.0fh", wire.MaxPhaseTime.Hours())
	case o.reboot && repair:
		return fault.Usagef("cannot use --repair with --reboot")
	}
	return nil
}

// addToWork reads the scripts, and adds the phases to the work. "input" is the order's standard input.
func (o *phaseOptions) addToWork(c *command.Call, work *orderspec.Work, input []byte) (err error) {
	if !o.anyGiven() {
		return nil
	}

	phases := &wire.OrderPhases{WithinS: ceilSeconds(o.verifyTimeout), SoakS: ceilSeconds(o.soak), Reboot: o.reboot}
	if phases.Verify, err = readPhaseScript(c, "--verify", o.verifyScriptFile); err != nil {
		return err
	}

	if phases.Undo, err = readPhaseScript(c, "--undo", o.undoScriptFile); err != nil {
		return err
	}
	if o.soakSet && phases.HasUndoOrReboot() {
		phases.SoakS = max(phases.SoakS, 1) // in an order, 0 chooses the default
	}
	if len(work.Script)+len(input)+phases.ScriptBytes() > wire.MaxOrderInput {
		return fault.Usagef("the scripts and input together exceed the limit of %d KiB per order", wire.MaxOrderInput>>10).
			WithSteps(remedy.Fix("send large data with --file"))
	}

	work.Phases = phases
	work.RunAlone = work.RunAlone || o.reboot
	return nil
}

// readPhaseScript returns the script in a file, or nil if the name is empty.
func readPhaseScript(c *command.Call, flag, file string) (*wire.OrderScript, error) {
	if file == "" {
		return nil, nil
	}
	content, err := scriptfile.Read(c, file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	return &wire.OrderScript{Name: scriptfile.DisplayName(file), Content: content}, nil
}

// ceilSeconds rounds up.
func ceilSeconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }

func (o *orderOptions) batchPacing(machines int) wire.Pacing {
	return o.pacing.ForBatchSize(machines, o.phases.anyGiven())
}

func isEmptyOrStdin(value string) bool { return value == "" || value == "-" }
