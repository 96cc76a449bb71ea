package release

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/release/history"
)

// selectOptions holds the flags with which fleet release promote and back select machines.
type selectOptions struct {
	labelSelectors, except []string
	all                    bool
}

func (o *selectOptions) flags() command.Flags {
	return command.Flags{
		command.Strings(&o.labelSelectors, "selector", "select by labels, `K=V,K2!=V2` or 'K in (A,B)'").Alias("l"),
		command.Bool(&o.all, "all", "select all machines"),
		command.Strings(&o.except, "except", "exclude `MACHINE`, which can be a range or a pattern"),
		command.Bool(new(bool), "ignore-missing", "accept labels that no machine has"), // fanout.CheckReleaseSelectorTypos reads it
	}
}

// checkedSelection is like parseSelection, but also checks for typos. It rejects a label key that no machine
// has, and a mistyped exclusion.
func (o *selectOptions) checkedSelection(ctx context.Context, c *command.Call, client *batchcmd.Client) (*history.Selection, error) {
	s, err := o.parseSelection(c.Args[1:])
	if s == nil || err != nil {
		return s, err
	}
	return s, fanout.CheckReleaseSelectorTypos(ctx, c, client.Client, *s.PlaneFilter())
}

// parseSelection returns nil if neither the flags nor the MACHINE arguments select anything.
func (o *selectOptions) parseSelection(words []string) (_ *history.Selection, err error) {
	selects := o.all || len(o.labelSelectors) > 0
	switch {
	case slices.ContainsFunc(o.labelSelectors, func(text string) bool { return strings.TrimSpace(text) == "" }):
		return nil, fault.Usagef("--selector is empty")
	case selects && len(words) > 0, o.all && len(o.labelSelectors) > 0:
		return nil, fault.Usagef("use only one of MACHINE, --selector and --all")
	case !selects && len(words) == 0 && len(o.except) > 0:
		return nil, fault.Usagef("--except needs MACHINE, --selector or --all")
	case !selects && len(words) == 0:
		return nil, nil
	}

	s := &history.Selection{LabelSelector: strings.Join(o.labelSelectors, ",")}
	if s.Names, err = expandNames(words); err != nil {
		return nil, err
	}

	s.Except, err = expandNames(o.except)
	return s, err
}

// expandNames expands each range, such as web-[1-3], into its names.
func expandNames(words []string) (names []string, _ error) {
	for _, word := range words {
		expanded, err := nameset.Expand(word)
		if err != nil || word == "" {
			return nil, fault.Usagef("%q is not a machine name, a range or a pattern", word)
		}
		names = append(names, expanded...)
	}
	return names, nil
}
