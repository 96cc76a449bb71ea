package order

import (
	"path/filepath"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/batch"
)

// eachHelp explains the flags of perMachineFileOptions in FilesTopic.
const eachHelp = `--each DIR sends each machine only its own per-machine file, DIR/NAME, which appears at the path
$FLEET_EACH. It can be a file or a directory of up to 127 KiB, and does not require a depot.
fleet reports machines that have no such file, and sends them no order. It also skips machines
that have not joined yet, unless you add --with-each, and machines with the label unconfirmed.
DIR/KEY=VALUE applies to all machines with that signed label. A machine's own file takes
precedence, and two matching labels are an error.`

// perMachineFileOptions holds the flags for what differs between machines.
type perMachineFileOptions struct {
	dir               string
	dirSet            bool
	sendToUnconfirmed bool
}

func (o *perMachineFileOptions) flags() command.Flags {
	return command.Flags{
		command.String(&o.dir, "each", "",
			"send `DIR`/NAME only to the machine NAME, and DIR/KEY=VALUE to the machines with that label").TrackSet(&o.dirSet),
		batchcmd.WithEachFlag(&o.sendToUnconfirmed),
	}
}

// addToJob needs the job's files.
func (o *perMachineFileOptions) addToJob(job *batch.Job) (err error) {
	job.SendEachToUnjoined = o.sendToUnconfirmed
	if !o.dirSet {
		return nil
	}
	if o.dir == "" {
		return fault.Usagef("--each needs a directory")
	}

	dir := batch.EachDir(o.dir)
	if job.Work.EachName, err = dir.CheckedBaseName(); err != nil {
		return err
	}

	job.EachSource = dir.SealingSource(job.Work.EachName)
	for _, path := range job.Files.Paths() {
		if filepath.Base(path) == string(job.Work.EachName) {
			return fault.Usagef("--each and --file have the same base name %s", string(job.Work.EachName))
		}
		if dir.IsBelow(path) {
			return fault.Usagef("--file %s would send all per-machine files from --each to every machine", path)
		}
	}

	return nil
}

// addToRetry gives the jobs of a retry their entries. The record of a batch has no path, so that a colleague's record
// cannot make this computer send its files.
func (o *perMachineFileOptions) addToRetry(jobs []batch.Job) error {
	for i := range jobs {
		job := &jobs[i]
		job.SendEachToUnjoined = o.sendToUnconfirmed
		switch name := job.Work.EachName; {
		case job.Work.Release != nil:
			return fault.New(fault.Refused, "release_unknown",
				"the batch belongs to the release %s, but the plane does not list it as part of that release", job.Work.Release.Name)
		case name == "" && o.dirSet:
			return fault.Usagef("the original batch did not use --each")
		case name != "" && o.dir == "":
			return fault.Usagef("the original batch used --each").WithSteps(remedy.Fix("fleet does not store per-machine files, so pass their directory again"))
		case name != "":
			job.EachSource = batch.EachDir(o.dir).SealingSource(name)
		}
	}

	return nil
}
