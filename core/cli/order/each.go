package order

import (
	"path/filepath"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/batch"
)

// eachHelp explains the flags of eachOptions in FilesTopic.
const eachHelp = `--each DIR gives each machine only DIR/NAME, a file or a directory of up to 127 KiB, at the path
$FLEET_EACH. It needs no depot. A machine without an entry is named, and gets no order. So is one
that has not joined yet, unless you add --with-each, and one with the label unconfirmed.
DIR/KEY=VALUE is for all machines with that signed label. A machine's own entry wins, and two
matching labels are an error.`

// eachOptions holds the flags for what differs between machines.
type eachOptions struct {
	dir      string
	dirSet   bool
	withEach bool
}

func (o *eachOptions) flags() command.Flags {
	return command.Flags{
		command.String(&o.dir, "each", "", "bring `DIR`/NAME only to the machine NAME, and DIR/KEY=VALUE to the machines with that label").SetAnywhere(&o.dirSet),
		batchcmd.WithEachFlag(&o.withEach),
	}
}

// addTo needs the job's files.
func (o *eachOptions) addTo(job *batch.Job) (err error) {
	job.WithEach = o.withEach
	if !o.dirSet {
		return nil
	}
	if o.dir == "" {
		return fault.Usagef("--each needs a directory")
	}
	dir := batch.EachDir(o.dir)
	if job.Work.Each, err = dir.Name(); err != nil {
		return err
	}
	job.Each = dir.Source(job.Work.Each)
	for _, path := range job.Files.Paths() {
		if filepath.Base(path) == string(job.Work.Each) {
			return fault.Usagef("--each and --file both have the last name %s", string(job.Work.Each))
		}
		if dir.IsIn(path) {
			return fault.Usagef("--file %s would bring all entries of --each to every machine", path)
		}
	}
	return nil
}

// addToRetry gives the jobs of a retry their entries. The record of a batch has no path, so that a colleague's record
// cannot make this computer send its files.
func (o *eachOptions) addToRetry(jobs []batch.Job) error {
	for i := range jobs {
		job := &jobs[i]
		job.WithEach = o.withEach
		switch name := job.Work.Each; {
		case job.Work.Release != nil:
			return fault.New(fault.Refused, "release_unknown", "the batch belongs to the release %s, but the plane does not say so", job.Work.Release.Name)
		case name == "" && o.dirSet:
			return fault.Usagef("the batch had no --each")
		case name != "" && o.dir == "":
			return fault.Usagef("the batch had --each").WithSteps(remedy.Fix("fleet does not store the entries, so give their directory again"))
		case name != "":
			job.Each = batch.EachDir(o.dir).Source(name)
		}
	}
	return nil
}
