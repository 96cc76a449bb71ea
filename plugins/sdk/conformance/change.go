package conformance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"fleet.example/fleet/plugins/sdk"
)

// An update proves new service files by restarting the agent under them (R4). That proves nothing if the service manager
// still uses the old ones, and then reads the new ones at the next boot.

const mustApplyChanges = "Reload must apply changed files, or a broken version passes its trial and fails at the next boot"

// checkChangedArguments changes Spec.Argv, as an update would change the files.
func (t *testService) checkChangedArguments(ctx context.Context) (err error) {
	const revision = "second"
	t.spec = t.standIns.wrappedSpec(revision)
	if t.rendered, err = t.manager.Render(ctx, t.env.Facts, t.spec); err != nil {
		return err
	}

	started, err := t.restartWith(ctx, t.rendered.Files)
	if err == nil && started != revision {
		return errors.New("after Reload, Enable and Restart, the service still has its old arguments; " + mustApplyChanges)
	}
	return err
}

// checkMovedScript covers a service whose arguments are in a script, such as that of sdk.StartScript. No spec changes the file
// that names the script, so the check edits that file to name a copy.
func (t *testService) checkMovedScript(ctx context.Context) error {
	const revision = "moved"
	other, err := t.manager.Render(ctx, t.env.Facts, t.standIns.wrappedSpec(revision))
	if err != nil {
		return err
	}

	edited, copied, referrer := withMovedScript(t.rendered.Files, other.Files)
	if referrer == "" {
		return skipError("no service file names a separate start script")
	}
	files := append(edited, copied)

	started, err := t.restartWith(ctx, files)
	if err != nil {
		return err
	}

	// The reference may be a comment, or serve only the boot. It matters if a new registration follows it.
	var stale error
	if started != revision {
		if err := t.unregister(ctx, files); err != nil {
			return err
		}
		if started, err = t.restartWith(ctx, files); err != nil {
			return err
		}
		if started == revision {
			stale = fmt.Errorf("after Reload, Enable and Restart, the service still uses the old content of %s; %s", referrer, mustApplyChanges)
		}
	}

	_, err = t.restartWith(ctx, t.rendered.Files)
	return errors.Join(stale, err, t.env.Remove([]sdk.File{copied}))
}

// withMovedScript finds a script that differs in "other", and whose path is in a file that does not differ. It returns the files
// with that path replaced, the other script under the new path, and the path of the edited file, or "" if there is none.
func withMovedScript(files, other []sdk.File) (edited []sdk.File, copied sdk.File, referrer string) {
	isUnchanged := func(f sdk.File, in []sdk.File) bool {
		return slices.ContainsFunc(in, func(o sdk.File) bool { return o.Path == f.Path && bytes.Equal(o.Content, f.Content) })
	}

	for _, script := range other {
		if isUnchanged(script, files) || !bytes.HasPrefix(script.Content, []byte("#!")) {
			continue
		}

		copied = script
		copied.Path += "-moved"
		for i, f := range files {
			reference := regexp.MustCompile(`(?m)` + regexp.QuoteMeta(script.Path) + `($|[\s"'<;])`)
			if !isUnchanged(f, other) || !reference.Match(f.Content) {
				continue
			}

			edited = slices.Clone(files)
			edited[i].Content = reference.ReplaceAllFunc(f.Content, func(match []byte) []byte {
				return append([]byte(copied.Path), match[len(script.Path):]...)
			})
			return edited, copied, f.Path
		}
	}

	return nil, sdk.File{}, ""
}

// restartWith applies files as an update does, and returns the revision that the service has started with.
func (t *testService) restartWith(ctx context.Context, files []sdk.File) (revision string, err error) {
	before, err := t.standIns.awaitStarts(ctx, t.host, 1)
	if err != nil {
		return "", err
	}

	if _, err := t.register(ctx, files); err != nil {
		return "", err
	}
	if err := t.manager.Restart(ctx, t.host, t.spec); err != nil {
		return "", err
	}
	if _, err := t.awaitState(ctx, sdk.StateRunning); err != nil {
		return "", err
	}

	// Reload may have started the service too, even with the old files, so only the start that is alive counts.
	for {
		starts, err := t.standIns.awaitStarts(ctx, t.host, len(before)+1)
		if err != nil {
			return "", err
		}

		last := starts[len(starts)-1]
		_, err = sdk.Output(ctx, t.host, sdk.Command{Argv: []string{"/bin/sh", "-c", `kill -0 "$0"`, last.pid}})
		if err == nil {
			return last.revision, nil
		}
		if !waitPollDelay(ctx) {
			return "", fmt.Errorf("the service does not keep running: %w", err)
		}
	}
}
