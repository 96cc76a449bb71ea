// Package crontab adds and removes single lines of an account's crontab, and leaves all other lines unchanged.
//
// The package must not know what the lines run.
package crontab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"fleet.example/fleet/plugins/sdk"
)

// HasLine reports whether one of the lines ends with the tag.
func HasLine(lines []string, tag string) bool { return len(withoutLine(lines, tag)) < len(lines) }

func withoutLine(lines []string, tag string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(l string) bool { return strings.HasSuffix(l, tag) })
}

// Read returns the lines of the account's crontab. ErrUnsupported means that the crontab program is
// missing, broken or forbidden for this account.
func Read(ctx context.Context, h sdk.Host) ([]string, error) {
	r, err := h.Run(ctx, sdk.Command{Argv: []string{"crontab", "-l"}, Limit: sdk.MaxStdin})
	shellFoundNothing := err == nil && r.Exit == 127
	if errors.Is(err, fs.ErrNotExist) || shellFoundNothing {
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

	return nil, fmt.Errorf("%w: crontab -l failed with %s", sdk.ErrUnsupported, DescribeFailure(r))
}

// meansNoCrontab reports whether an error message from "crontab -l" only means that the account has no crontab yet. It
// returns false for the similar message about a missing spool directory, which means that crontab is broken.
func meansNoCrontab(complaint string) bool {
	c := strings.ToLower(complaint)
	lacksOwnFile := strings.Contains(c, "no such file") && !strings.Contains(c, "crontabs")
	return strings.Contains(c, "no crontab for") || lacksOwnFile
}

// DescribeFailure returns a one-line description of a failed command.
func DescribeFailure(r sdk.Result) string {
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

// SetLine replaces the line that ends with the tag by `line`, which must end with it too, or just removes it if `line` is empty.
// It writes nothing if the crontab is already right, or if the existing lines cannot be read completely. If the
// crontab cannot be changed, the error wraps ErrUnsupported and says why, and the other lines are unchanged.
func SetLine(ctx context.Context, h sdk.Host, tag, line string) error {
	before, err := Read(ctx, h)
	if err != nil {
		return err
	}

	others := withoutLine(before, tag)
	after := others
	if line != "" {
		after = append(slices.Clone(others), line)
	}
	if slices.Equal(before, after) {
		return nil
	}

	failed, err := write(ctx, h, after)
	if err != nil {
		return err
	}

	// Read the crontab back to verify that no lines were lost, because some crontab programs do not report write
	// errors.
	now, err := Read(ctx, h)
	removalFailed := line == "" && HasLine(now, tag)
	switch {
	case err != nil && !errors.Is(err, sdk.ErrUnsupported):
		return err
	case err == nil && containsInOrder(now, after) && !removalFailed:
		return nil
	}

	if failed == "" {
		failed = "crontab reported success but did not store the lines"
	}
	if err != nil || !containsInOrder(now, others) {
		if again, err := write(ctx, h, before); err != nil || again != "" {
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

// write replaces the account's crontab. If the crontab program fails, the first result contains its exit
// code and error output.
func write(ctx context.Context, h sdk.Host, lines []string) (failed string, err error) {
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

	return DescribeFailure(r), nil
}
