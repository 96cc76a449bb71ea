package order

import (
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/scriptfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/exclude"
)

// orderOptions holds the flags that fleet run and fleet order submit share.
type orderOptions struct {
	batchID, replacesKey    string
	batchIDSet, replacesSet bool
	scriptFile              string
	scriptSet               bool
	sendPaths, fetchPaths   []string
	exclude                 []string
	perMachineFiles         perMachineFileOptions
	alone, repair           bool
	workDir                 reach.WorkDirFlags
	envAndInput             envAndInputOptions
	commandTimeout          time.Duration
	timeoutSet              bool
	timing                  orderspec.TimingFlags
	pacing                  batchcmd.PacingOptions
	phases                  phaseOptions
	signKeyFile             string
}

func (o *orderOptions) scriptFlag() command.Flag {
	return command.String(&o.scriptFile, "script", "", "run the local `FILE` on the machine; the words after -- are its arguments").TrackSet(&o.scriptSet)
}

func (o *orderOptions) fetchFlag() command.Flag {
	return command.Strings(&o.fetchPaths, "fetch", "fetch `PATH` after the command, if any; save it with --to on fleet run or order output")
}

// flags returns the flags. "timeout" is the default time limit.
func (o *orderOptions) flags(timeout time.Duration, timeoutUsage string) command.Flags {
	return slices.Concat(
		command.Flags{
			o.scriptFlag(),
			command.String(&o.batchID, "id", "", "`ID` of the batch (default: a random one)").TrackSet(&o.batchIDSet),
			keyring.SignKeyFlag(&o.signKeyFile),
		},
		command.Flags{
			command.Strings(&o.sendPaths, "file", "send the local file or directory `PATH` to the machine through the depot"),
			o.fetchFlag(),
			command.Strings(&o.exclude, "exclude", "do not fetch files that match `PATTERN`, as in rsync"),
		}.With(o.perMachineFiles.flags()...).InHelpSection("files"),
		o.phases.flags().InHelpSection("verification"),
		o.pacing.Flags().InHelpSection("pacing"),
		batchcmd.SchedulingFlags(&o.timing).With(
			command.String(&o.replacesKey, "replaces", "", "cancel waiting orders that were submitted with the same --replaces `KEY`").TrackSet(&o.replacesSet),
			command.Bool(&o.alone, "alone", "run only when nothing else is running on the machine"),
			command.Bool(&o.repair, "repair", "start even while hung or --alone orders are running, or disk or memory is low"),
		).InHelpSection("scheduling"),
		slices.Concat(o.workDir.Flags(), o.envAndInput.flags()).With(
			command.Duration(&o.commandTimeout, "timeout", timeout, timeoutUsage).TrackSet(&o.timeoutSet),
		).InHelpSection("the command"),
	)
}

func (o *orderOptions) check() error {
	isStdinTaken := o.envAndInput.input.Send || o.envAndInput.variables.ReadsStdin()
	switch {
	case o.batchIDSet && !wire.IsOrderID(o.batchID):
		return fault.Usagef("--id %q: %s", o.batchID, batch.IDFormatHelp)
	case o.replacesSet && !wire.IsOrderID(o.replacesKey):
		return fault.Usagef("--replaces %q: %s", o.replacesKey, batch.IDFormatHelp)
	case o.scriptSet && o.scriptFile == "":
		return fault.Usagef("--script is empty")
	case o.scriptFile == "-" && isStdinTaken:
		return fault.Usagef("cannot use --script - with -i or --env-file -, because they all read standard input")
	case o.commandTimeout > 0 && o.commandTimeout < time.Second:
		return fault.Usagef("--timeout must be at least 1s")
	case slices.Contains(o.sendPaths, "") || slices.Contains(o.fetchPaths, ""):
		return fault.Usagef("--file and --fetch need a path")
	case len(o.fetchPaths) > wire.MaxOrderFetch:
		return fault.Usagef("too many paths for --fetch: %d (limit %d)", len(o.fetchPaths), wire.MaxOrderFetch)
	case len(o.exclude) > 0 && len(o.fetchPaths) == 0:
		return fault.Usagef("--exclude needs --fetch; to leave out machines, use --except")
	case o.repair && o.alone:
		return fault.Usagef("cannot use --repair with --alone")
	}

	if err := o.checkExcludes(); err != nil {
		return err
	}
	if err := o.phases.check(o.repair); err != nil {
		return err
	}
	if err := o.pacing.Check(); err != nil {
		return err
	}

	return o.workDir.Check()
}

func (o *orderOptions) checkExcludes() error {
	var sources []exclude.Source
	for _, path := range o.fetchPaths {
		sources = append(sources, exclude.Fetched(path, o.workDir.Dir))
	}
	return exclude.Check(o.exclude, sources)
}

// buildJob reads the script, the variables and standard input, and returns the job without its machines and the ID of its orders.
func (o *orderOptions) buildJob(c *command.Call, now time.Time) (batch.Job, error) {
	job := batch.Job{Work: orderspec.Work{
		Workspace: o.workDir.Workspace,
		Dir:       o.workDir.Dir,
		Replaces:  o.replacesKey,
		Exclude:   o.exclude,
		RunAlone:  o.alone,
		IsRepair:  o.repair,
		TimeoutS:  ceilSeconds(o.commandTimeout),
	}}

	job.ExpiryChosen = o.timing.ExpiresSet
	job.WindowChosen = o.timing.DailyWindowSet
	err := o.timing.ParseInto(&job.Work, now)
	if err != nil {
		return job, err
	}

	if err := o.addFileAndFetchPaths(&job); err != nil {
		return job, err
	}
	if err := o.perMachineFiles.addToJob(&job); err != nil {
		return job, err
	}

	if o.scriptSet {
		if job.Work.Script, err = scriptfile.Read(c, o.scriptFile); err != nil {
			return job, err
		}
		job.Work.Argv = []wire.Exact{scriptfile.DisplayName(o.scriptFile)}
	}

	for _, word := range c.RemoteCommand {
		job.Work.Argv = append(job.Work.Argv, wire.Exact(word))
	}

	if len(job.Work.Argv) == 0 {
		job.Work.Argv = []wire.Exact{orderformat.NoCommand}
	}
	if job.SecretInputs, err = o.envAndInput.read(c); err != nil {
		return job, err
	}
	if !o.scriptSet && len(c.RemoteCommand) > 0 && isWindowsShellScript(c.RemoteCommand, job.SecretInputs.Stdin) {
		warnOfWindowsScript(c)
	}

	err = o.phases.addToWork(c, &job.Work, job.SecretInputs.Stdin)
	return job, err
}

// addFileAndFetchPaths stores the paths of --file and --fetch. A retry may run in another directory, so the local ones are
// absolute.
func (o *orderOptions) addFileAndFetchPaths(job *batch.Job) error {
	var paths []string
	for _, path := range o.sendPaths {
		whole, err := filepath.Abs(path)
		if err == nil {
			_, err = os.Stat(path)
		}
		if err != nil {
			return fault.Usagef("cannot use --file: %w", err)
		}
		paths = append(paths, whole)
	}

	job.AttachFiles(batch.NewLocalFiles(paths...))
	for _, path := range o.fetchPaths {
		job.Work.FetchPaths = append(job.Work.FetchPaths, wire.Exact(path))
	}

	return nil
}

// envAndInputOptions holds the flags for batch.SecretInputs.
type envAndInputOptions struct {
	variables reach.EnvFlags
	input     reach.StdinFlags
}

func (o *envAndInputOptions) flags() command.Flags {
	return o.variables.Flags().With(o.input.Flags("include standard input in the order")...)
}

func (o *envAndInputOptions) read(c *command.Call) (batch.SecretInputs, error) {
	var values batch.SecretInputs
	if err := o.input.Check(); err != nil {
		return values, err
	}

	variables, err := o.variables.Read(c, o.input.Send)
	if err != nil {
		return values, err
	}

	if len(variables) > 0 {
		values.Env = make(map[string]wire.Exact, len(variables))
		for name, value := range variables {
			values.Env[name] = wire.Exact(value)
		}
	}

	if o.input.Send {
		values.Stdin, err = scriptfile.ReadWithinOrderLimit(c.InterruptibleStdin(), "standard input")
	}

	return values, err
}
