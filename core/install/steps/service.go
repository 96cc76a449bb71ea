package steps

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/plugins/sdk"
)

// Service files are part of a version. Install, update and rollback bring them in line with ApplyServiceFiles.
//
// The invariant: a service that worked is replaced only by one under which the agent has restarted and checked in (R4).
//
//   - The step runs on the machine, as a process of its own, so a lost connection does not interrupt it. It renders the
//     files with the plugin of the version, and restores the old files if the agent does not check in.
//   - Before it writes a file, it saves the old ones in a journal and starts a second service, which the old plugin has
//     rendered. That service undoes the change if the step is killed or the power is cut. An unattended step changes
//     nothing without it.
//   - It leaves a file alone that neither matches a recorded hash nor the output of a plugin on the machine, unless the
//     user asks to overwrite it. Then it keeps a backup, and a failure restores the edited file.
//   - The account can write the plugins and the journal. So if the files belong to root and the agent does not, the
//     step runs on the workstation instead, with the workstation's plugin and through sudo. It keeps a root-owned
//     copy of the old files, for a rollback and for the update that follows an interruption.
//
// If the old files stay and differ significantly, the agent reports the warning wire.CodeServiceOutdated.

// ServiceVerb is the argument that makes fleet-plugins run the step.
const ServiceVerb = "service"

// StepService is the name of the step. An update or rollback lists it only if the files differ.
const StepService = "service"

// serviceTimeout limits the step on the machine, including the restore of the old files.
const serviceTimeout = 2*changeTimeout + 2*time.Minute

// ServiceRequest says which service files to apply.
type ServiceRequest struct {
	VersionID       string // the content hash of the version that has the plugin
	SwitchToManager string // the service manager to switch to, or ""
	Unattended      bool   // no user can log in and repair the machine
	OverwriteEdits  bool   // replace edited files
}

// ServiceOutcome is the result of the step. fleet-plugins prints it for the installers of other versions, so it may only
// gain fields.
type ServiceOutcome struct {
	Applied         bool          `json:"applied,omitempty"`  // the agent restarted under new files, or for the action "restart"
	OutdatedWarning *wire.Blocker `json:"outdated,omitempty"` // why the old files stay
	EditBackups     []string      `json:"backups,omitempty"`  // the copies of the edited files that were overwritten
	AddedReviveLine bool          `json:"added_revive_line,omitempty"`
	// NeedsWorkstation means that the machine may not or cannot run the plugin for this change.
	NeedsWorkstation bool                    `json:"needs_workstation,omitempty"`
	WantedFiles      []servicestate.FileHash `json:"wanted,omitempty"` // the version's files, if the machine has the plugin
	HashesKnownOurs  []servicestate.FileHash `json:"ours,omitempty"`   // what the machine's plugins render
	Error            string                  `json:"error,omitempty"`
}

// serviceStepScript runs the step with the first of the versions in $3 that has it. Released versions do not: they exit
// with 1 and print nothing.
const serviceStepScript = `
data=$1 runtime=$2 versions=$3
shift 3
for version in $versions; do
  program=$data/versions/$version/fleet-plugins
  [ -x "$program" ] || continue
  out=$("$program" ` + ServiceVerb + ` --data "$data" --runtime "$runtime" "$@" </dev/null)
  status=$?
  [ "$status:$out" = 1: ] || { printf '%s' "$out"; exit "$status"; }
done
echo {}`

// runServiceStep runs an action of ServiceVerb on the machine. `programs` is a space-separated list of versions.
func (inst *Installation) runServiceStep(ctx context.Context, programs string, args ...string) (ServiceOutcome, error) {
	var outcome ServiceOutcome
	script := hostshell.Script{Body: serviceStepScript, Timeout: serviceTimeout,
		Args: append([]string{inst.Dirs.Data, inst.Dirs.Runtime, programs}, args...)}
	out, err := inst.RemoteShell.RunForOutput(ctx, false, script)
	if err == nil {
		err = json.Unmarshal(out, &outcome)
	}
	if err != nil {
		return outcome, fmt.Errorf("cannot update the service files: %w", err)
	}

	if outcome.Error != "" {
		return outcome, fault.New(fault.Failure, "service_failed", "%s", outcome.Error)
	}

	return outcome, nil
}

// ApplyServiceFiles replaces the service files with those of a version, if they differ, and warns if it has to keep the old
// ones. If that version is too old to run the step, the version `fallback` runs it. The caller holds the lock.
func (inst *Installation) ApplyServiceFiles(ctx context.Context, req ServiceRequest, fallback string) (ServiceOutcome, error) {
	lostRecord := inst.ServiceRecord == nil || inst.ServiceRecord.DataDir == ""
	if lostRecord || inst.DiskState.HasStopLatch { // a stopped agent applies its files when it is started
		return ServiceOutcome{}, nil
	}

	local, isLocal := inst.Conn.(localConnection)
	args := []string{fmt.Sprintf("--unattended=%t", local.ownSessionID != ""), "--manager", req.SwitchToManager}
	var before servicestate.State
	if req.OverwriteEdits { // older versions reject the flag
		args = append(args, "--overwrite")
		before, _ = osservice.ReadState(ctx, inst.RemoteShell, inst.Dirs.Data)
	}

	outcome, err := inst.runServiceStep(ctx, req.VersionID+" "+fallback, append(args, "apply", req.VersionID)...)
	if outcome.AddedReviveLine {
		inst.deps.warn("%s", osservice.ReviveNote)
	}
	if len(outcome.EditBackups) > 0 {
		inst.restoreEditedServiceFiles = func(ctx context.Context) error {
			_, err := inst.runServiceStep(ctx, req.VersionID+" "+fallback, "undo-overwrite")
			return err
		}
	}
	if err == nil && outcome.NeedsWorkstation && !isLocal {
		outcome, err = inst.applyFromWorkstation(ctx, req, outcome, before.OutdatedWarning)
	}

	if b := outcome.OutdatedWarning; b != nil {
		inst.deps.warn("%s; %s", b.Detail, fault.FillMachineName(b.Remedy, cmp.Or(inst.MachineID, "MACHINE")))
	}
	if err != nil || !outcome.Applied {
		return outcome, err
	}

	return outcome, inst.reloadServiceRecord(ctx)
}

// reloadServiceRecord picks up the record that the step has written.
func (inst *Installation) reloadServiceRecord(ctx context.Context) error {
	inst.CloseManagerPlugin()
	record, err := inst.ReadServiceRecord(ctx)
	inst.SetServiceRecord(record)
	return err
}

// applyFromWorkstation runs the step with the workstation's plugin. It returns onMachine if it cannot do better.
// `warning` is the one that the machine had before an overwrite.
func (inst *Installation) applyFromWorkstation(
	ctx context.Context, req ServiceRequest, onMachine ServiceOutcome, warning *wire.Blocker,
) (ServiceOutcome, error) {
	if inst.isNonRootSystemScope() && !inst.Facts.HasPasswordlessSudo {
		return onMachine, nil
	}

	launch := func(ctx context.Context, _, name string) (osservice.ManagerPlugin, error) {
		return inst.deps.LaunchManager(ctx, name)
	}
	change := &serviceChange{inst: inst, req: req, launchPlugin: launch, possibleWriterVersions: []string{req.VersionID},
		onWorkstation: true, uneditedHashes: onMachine.HashesKnownOurs}
	if err := change.renderNextConfig(ctx); err != nil {
		if pluginUnavailable(err) {
			return onMachine, nil
		}
		return ServiceOutcome{}, err
	}

	if req.OverwriteEdits { // the machine has just recorded that it needs root, which must not outlast a restore of the edits
		change.priorState.OutdatedWarning = warning
	}

	var err error
	if change.savedConfigs, err = inst.readSavedServiceConfigs(ctx); err != nil {
		return ServiceOutcome{}, err
	}

	otherPlugin := onMachine.WantedFiles != nil && !slices.Equal(onMachine.WantedFiles, change.renderedHashes)
	if otherPlugin && !change.useSavedConfig(onMachine.WantedFiles) {
		return onMachine, nil
	}

	outcome, err := change.run(ctx)
	if err != nil {
		inst.logFailureOnMachine(ctx, err)
	}
	if len(outcome.EditBackups) > 0 { // from memory, because the account can write the backups
		inst.restoreEditedServiceFiles = change.restoreOldConfig
	}

	return outcome, err
}

// logFailureOnMachine adds the error of a step on the workstation to the agent's log, as the step on the machine does itself.
func (inst *Installation) logFailureOnMachine(ctx context.Context, failure error) {
	var entry bytes.Buffer
	log := hclog.New(&hclog.LoggerOptions{Name: "agentd.service", Output: printable.NewWriter(&entry)})
	log.Error("cannot update the service files", "error", failure)
	script := hostshell.Script{Body: `umask 077; cat >>"$1"`, Args: []string{path.Join(inst.Dirs.Data, agentpath.LogFile)}, InlineStdin: entry.Bytes()}
	if _, err := inst.RemoteShell.RunForOutput(ctx, false, script); err != nil {
		inst.deps.Verbosef("cannot write the agent's log: %v", err)
	}
}

// applyServiceFiles runs ApplyServiceFiles as a step. It lists the step only if there was something to do.
func (c VersionChange) applyServiceFiles(ctx context.Context, version, fallback string) (applied bool, err error) {
	begin := time.Now()
	outcome, err := c.Inst.ApplyServiceFiles(ctx, ServiceRequest{VersionID: version, OverwriteEdits: c.Inst.deps.OverwriteServiceFiles}, fallback)
	step := wire.InstallStep{Name: StepService, Status: wire.StepOK, DurationMS: time.Since(begin).Milliseconds()}
	switch {
	case err != nil:
		step.Status = wire.StepFailed
		step.Detail = err.Error()
	case outcome.OutdatedWarning != nil:
		step.Status = wire.StepWarn
		step.Detail = "kept the old service files"
	case len(outcome.EditBackups) > 0:
		step.Detail = "restarted with new service files; the edits are saved in " + strings.Join(outcome.EditBackups, " and ")
	case outcome.Applied:
		step.Detail = "restarted with new service files"
	default:
		return false, nil
	}

	c.Runner.reportStep(step)
	return outcome.Applied, err
}

// restoreServiceFileEdits undoes this change's overwrite, if there was one. If the agent was down, the edits may be the reason, so
// they stay in their backups.
func (c VersionChange) restoreServiceFileEdits(ctx context.Context) {
	if c.Inst.restoreEditedServiceFiles == nil || c.AgentDown {
		return
	}
	err := c.Runner.RunStep(ctx, StepService, func(ctx context.Context) (bool, string, error) {
		return false, "restored the edited service files", errors.Join(c.Inst.restoreEditedServiceFiles(ctx), c.Inst.reloadServiceRecord(ctx))
	})
	if err != nil {
		c.Inst.deps.warn("cannot restore the edited service files from %s: %v", path.Join(c.Inst.Dirs.Data, backupDir), err)
	}
}

// WithEditedServiceFileHint adds a hint to a failed update if the agent did not start, and one of its service files is edited.
func (inst *Installation) WithEditedServiceFileHint(ctx context.Context, p *StepRunner, failure error) error {
	isFailedStart := func(s wire.InstallStep) bool {
		startsAgent := s.Name == stepRestart || s.Name == stepFirstCheckIn
		return s.Status == wire.StepFailed && startsAgent
	}
	if inst.deps.OverwriteServiceFiles || !slices.ContainsFunc(p.Result.Steps, isFailedStart) {
		return failure
	}

	if _, err := inst.AgentStatus(ctx); err == nil {
		return failure
	}

	state, _ := osservice.ReadState(ctx, inst.RemoteShell, inst.Dirs.Data)
	hint := state.OverwriteHint(func(path string) ([]byte, error) {
		return osservice.ReadServiceFile(ctx, inst.RemoteShell, sdk.File{Path: path})
	})
	if hint == "" {
		return failure
	}

	return AddHint(failure, fault.FillMachineName(printable.Line(hint), inst.MachineID))
}

// undoUnfinishedServiceChange removes the recovery service that an interrupted step may have left.
func (inst *Installation) undoUnfinishedServiceChange(ctx context.Context) error {
	if !inst.hasUnfinishedServiceChange(ctx) {
		return nil
	}
	_, err := inst.runServiceStep(ctx, inst.DiskState.CurrentVersion+" "+inst.DiskState.previousVersion, "recover")
	return err
}
