package plain

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/plugins/sdk"
)

// cronLineTag returns the comment at the end of the @reboot line. The comment identifies the
// installation, so that two installations of one account have separate lines.
func cronLineTag(s sdk.Spec) string {
	sum := sha256.Sum256([]byte(s.DataDir + "\x00" + s.Name))
	return " # fleet:" + hex.EncodeToString(sum[:8])
}

// rebootCronLine returns the line that starts the agent after a reboot. It refuses a path with % or
// a backslash, because cron replaces % by a line feed, and cron programs differ in how they
// treat a backslash.
func rebootCronLine(s sdk.Spec) (string, error) {
	if strings.ContainsAny(supervisorScriptPath(s), `%\`) {
		return "", errors.New("a crontab cannot contain a path with % or a backslash")
	}
	return "@reboot /bin/sh " + shellQuote(supervisorScriptPath(s)) + " start" + cronLineTag(s), nil
}

// cronMarkerPath returns the path of a marker file that records that the @reboot line is installed. The plugin relies
// on the marker when it cannot read the crontab.
func cronMarkerPath(s sdk.Spec) string { return path.Join(s.DataDir, "service", s.Name+".crontab") }

// setCronMarker creates the file at cronMarkerPath if `has` is true, and removes it otherwise.
func setCronMarker(ctx context.Context, h sdk.Host, s sdk.Spec, has bool) error {
	_, err := h.Stat(ctx, cronMarkerPath(s))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if has == (err == nil) {
		return nil
	}

	body, does := `rm -f "$1"`, "remove"
	if has {
		body, does = `umask 077 && mkdir -p "${1%/*}" && : >"$1"`, "create"
	}

	r, err := h.Run(ctx, sdk.Command{Argv: []string{"/bin/sh", "-c", body, "sh", cronMarkerPath(s)}})
	if err == nil && r.Exit != 0 {
		err = fmt.Errorf("cannot %s %s: %s", does, cronMarkerPath(s), describeFailure(r))
	}

	return err
}

// hasCronLineOrMarker reports whether the crontab has the @reboot line. If the crontab cannot be read, it falls back to
// the marker file at cronMarkerPath.
func hasCronLineOrMarker(ctx context.Context, h sdk.Host, s sdk.Spec) (bool, error) {
	lines, err := readCrontab(ctx, h)
	if errors.Is(err, sdk.ErrUnsupported) {
		_, err = h.Stat(ctx, cronMarkerPath(s))
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		return err == nil, err
	}
	return len(withoutOwnLine(lines, s)) < len(lines), err
}

func withoutOwnLine(lines []string, s sdk.Spec) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(l string) bool { return strings.HasSuffix(l, cronLineTag(s)) })
}

// readCrontab returns the lines of the account's crontab. ErrUnsupported means that the crontab program is
// missing, broken or forbidden for this account.
func readCrontab(ctx context.Context, h sdk.Host) ([]string, error) {
	r, err := h.Run(ctx, sdk.Command{Argv: []string{"crontab", "-l"}, Limit: sdk.MaxStdin})
	if errors.Is(err, fs.ErrNotExist) || (err == nil && r.Exit == 127) {
		return nil, fmt.Errorf("%w: crontab is missing", sdk.ErrUnsupported)
	}
	if err != nil {
		return nil, err
	}

	switch {
	case r.Exit == 0 && r.Truncated:
		return nil, fmt.Errorf("%w: the crontab is larger than %d bytes", sdk.ErrUnsupported, sdk.MaxStdin)
	case r.Exit == 0:
		return splitLines(string(r.Stdout)), nil
	case len(r.Stdout) == 0 && meansNoCrontab(string(r.Stderr)):
		return nil, nil
	}

	return nil, fmt.Errorf("%w: crontab -l failed with %s", sdk.ErrUnsupported, describeFailure(r))
}

// meansNoCrontab reports whether an error message from "crontab -l" only means that the account has no crontab yet. It
// returns false for the similar message about a missing spool directory, which means that crontab is broken.
func meansNoCrontab(complaint string) bool {
	c := strings.ToLower(complaint)
	return strings.Contains(c, "no crontab for") || (strings.Contains(c, "no such file") && !strings.Contains(c, "crontabs"))
}

// describeFailure returns a one-line description of a failed crontab command.
func describeFailure(r sdk.Result) string {
	said := strings.Join(strings.Fields(string(r.Stderr)), " ")
	if said == "" {
		said = "no error output"
	}
	return fmt.Sprintf("exit code %d: %s", r.Exit, said)
}

func splitLines(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}

// setOwnCronLine replaces this installation's line in the crontab with `line`, or just removes it if `line` is empty.
// It writes nothing if the crontab is already right, or if the existing lines cannot be read completely. If the
// crontab cannot be changed, the error wraps ErrUnsupported and says why, and the other lines are unchanged.
func setOwnCronLine(ctx context.Context, h sdk.Host, s sdk.Spec, line string) error {
	before, err := readCrontab(ctx, h)
	if err != nil {
		return err
	}

	others := withoutOwnLine(before, s)
	after := others
	if line != "" {
		after = append(slices.Clone(others), line)
	}
	if slices.Equal(before, after) {
		return nil
	}

	failed, err := writeCrontab(ctx, h, after)
	if err != nil {
		return err
	}

	// Read the crontab back to verify that no lines were lost, because some crontab programs do not report write
	// errors.
	now, err := readCrontab(ctx, h)
	switch {
	case err != nil && !errors.Is(err, sdk.ErrUnsupported):
		return err
	case err == nil && containsInOrder(now, after) && (line != "" || len(withoutOwnLine(now, s)) == len(now)):
		return nil
	}

	if failed == "" {
		failed = "crontab reported success but did not store the lines"
	}
	if err != nil || !containsInOrder(now, others) {
		if again, err := writeCrontab(ctx, h, before); err != nil || again != "" {
			return fmt.Errorf("an attempt to change the crontab damaged it (%s), and it cannot be restored (%s); its original lines were:\n%s",
				failed, cmp.Or(again, fmt.Sprint(err)), strings.Join(before, "\n"))
		}
	}

	return fmt.Errorf("%w: the crontab cannot be written: %s", sdk.ErrUnsupported, failed)
}

// containsInOrder reports whether the crontab contains the wanted lines in the same order. Other lines between them are
// allowed, because some crontab programs add lines of their own.
func containsInOrder(lines, want []string) bool {
	for _, l := range lines {
		if len(want) > 0 && l == want[0] {
			want = want[1:]
		}
	}
	return len(want) == 0
}

// writeCrontab replaces the account's crontab. If the crontab program fails, the first result contains its exit
// code and error output.
func writeCrontab(ctx context.Context, h sdk.Host, lines []string) (failed string, err error) {
	c := sdk.Command{Argv: []string{"crontab", "-r"}}
	if len(lines) > 0 {
		c = sdk.Command{Argv: []string{"crontab", "-"}, Stdin: []byte(strings.Join(lines, "\n") + "\n")}
		if len(c.Stdin) > sdk.MaxStdin {
			return "", fmt.Errorf("%w: the crontab is larger than %d bytes", sdk.ErrUnsupported, sdk.MaxStdin)
		}
	}

	r, err := h.Run(ctx, c)
	if err != nil || r.Exit == 0 {
		return "", err
	}

	return describeFailure(r), nil
}
