package planner

import (
	"path"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
)

// errBeyondAuthor refuses a promotion to machines that the version's author has no access to. They would never get it.
func errBeyondAuthor(r *history.Release, v *history.Revision, selection history.Selection, machines []*history.Machine) error {
	author := r.Rights.PersonOf(v.OriginalAuthorKey())
	names := nameset.FoldIntoRanges(history.NamesOf(machines))
	targets := selection.Args()
	if targets == nil {
		targets = names
	}

	return fault.New(fault.Refused, wire.CodeForbidden, "cannot promote %s, because %s published it, and has no access to %s",
		v.Mark(), author, phrase.JoinNamesTruncated(names)).
		WithSteps(republishStep(r, v, targets), remedy.Fix("or select only the machines that "+author+" has access to"))
}

// NamedEachDir returns the path in a downloaded version that publishes its per-machine files under their original name.
func NamedEachDir(v *history.Revision) string {
	name := string(v.OpenedBody.Work.EachName)
	if name == "each" || name == "." || !filepath.IsLocal(name) || path.Base(name) != name {
		return "each"
	}
	return "named/" + name
}

// republishStep returns the commands that download a version and publish it under the user's own key. The copy needs another
// name, because the downloaded scripts have other names.
func republishStep(r *history.Release, v *history.Revision, targets []string) remedy.Step {
	dir := r.Name + "-" + v.Version
	work := v.OpenedBody.Work
	get := []string{"release", "get", r.Name + "=" + v.Version, dir}
	run := slices.Concat([]string{"run"}, targets, []string{"--release", r.Name + "=" + v.Version + "-promoted"})
	addIf := func(set bool, words ...string) {
		if set {
			run = append(run, words...)
		}
	}
	seconds := func(n int64) string { return (time.Duration(n) * time.Second).String() }

	for _, name := range work.Files {
		run = append(run, "--file", dir+"/files/"+name.String())
	}
	if work.EachName != "" {
		get = append(get, "--entries")
		run = append(run, "--each", path.Join(dir, NamedEachDir(v)))
	}

	addIf(len(work.Script) > 0, "--script", path.Join(dir, "script"))
	if p := work.Phases; p != nil {
		addIf(p.Verify != nil, "--verify", path.Join(dir, "verify"))
		addIf(p.Undo != nil, "--undo", path.Join(dir, "undo"))
		addIf(p.WithinS > 0, "--within", seconds(p.WithinS))
		addIf(p.SoakS > 0, "--soak", seconds(p.SoakS))
		addIf(p.Reboot, "--reboot")
	}

	for _, fetched := range work.FetchPaths {
		run = append(run, "--fetch", string(fetched))
	}
	for _, pattern := range work.Exclude {
		run = append(run, "--exclude", pattern)
	}
	addIf(work.Workspace != "", "--workspace", work.Workspace)
	addIf(work.Dir != "", "--dir", work.Dir)
	addIf(work.RunAlone, "--alone")
	addIf(!work.Window.IsZero(), "--window", work.Window.String())
	addIf(len(v.OpenedBody.Env) > 0, "--env-file", "FILE")
	addIf(len(v.OpenedBody.Input) > 0, "-i")
	run = append(run, "--timeout", seconds(work.TimeoutS))

	args := work.Argv
	if len(work.Script) > 0 && len(args) > 0 { // the first word is the script's name
		args = args[1:]
	}
	addIf(len(args) > 0, "--")
	for _, word := range args {
		run = append(run, string(word))
	}

	const text = "if you trust its files, publish a copy with your own key"
	if len(v.OpenedBody.Env)+len(v.OpenedBody.Input) > 0 { // fleet release get does not write them
		return remedy.Fix(text+", and supply its variables and input yourself", get...).ThenRun(run...).WithPlaceholder()
	}
	return remedy.Fix(text, get...).ThenRun(run...)
}
