package machine

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/lookup"
)

// deviceSelection holds the arguments and selectors of fleet events.
type deviceSelection struct {
	filter           wire.MachineFilter
	words            fanout.MachineArgs
	labels           wire.LabelSelector
	patterns, except nameset.Set
}

// newDeviceSelection takes the results of parseListFilter.
func newDeviceSelection(filter wire.MachineFilter, words fanout.MachineArgs) deviceSelection {
	labels, _ := wire.ParseLabelSelector(filter.LabelSelector) // parseListFilter has checked it
	return deviceSelection{filter: filter, words: words, labels: labels,
		patterns: nameset.NewSet(words.Patterns), except: nameset.NewSet(strings.Fields(filter.ExceptNames))}
}

// find returns the existing and deleted machines that are selected, and the devices that they have replaced.
func (s deviceSelection) find(ctx context.Context, c *command.Call, client *planeclient.Client) ([]lookup.Device, error) {
	deleted, err := client.DeletedMachines(ctx)
	if err != nil {
		return nil, err
	}

	source := sourceOf(client, s.filter, s.words)
	if named, ok := source.(*namedMachines); ok {
		named.deleted = deleted
	}
	selected, err := listDevices(ctx, source)
	if err != nil {
		return nil, err
	}
	selected = append(selected, s.selectDeleted(deleted, selected)...)

	others, err := s.listReplaced(ctx, client, selected)
	if err != nil {
		return nil, err
	}
	for _, m := range deleted {
		others = append(others, lookup.DeletedDevice(m))
	}

	if s.selectsOnlyByLabels() { // a replaced device has lost its labels, and its successor may have others
		selected = append(selected, s.selectByFormerLabels(others)...)
	}

	found := slices.DeleteFunc(lookup.WithPredecessors(selected, others), s.excludes)
	return found, fanout.CheckListSelector(ctx, c, client, s.filter, len(found))
}

func (s deviceSelection) selectByFormerLabels(devices []lookup.Device) (selected []lookup.Device) {
	for _, d := range devices {
		if d.Replaced == nil || s.excludes(d) {
			continue
		}
		if !s.except.Has(d.Labels[naming.ReplacedByLabel], d.Replaced.SuccessorID) {
			selected = append(selected, d)
		}
	}
	return selected
}

func (s deviceSelection) selectsOnlyByLabels() bool {
	return s.words.OnlyPatterns() && s.filter == wire.MachineFilter{LabelSelector: s.filter.LabelSelector, ExceptNames: s.filter.ExceptNames}
}

// excludes judges a replaced device by its own labels, because its successor may serve another customer.
func (s deviceSelection) excludes(d lookup.Device) bool {
	hasOtherLabels := d.Replaced != nil && !s.labels.Match(d.OwnLabels())
	return hasOtherLabels || s.except.Has(d.Name, d.ID)
}

// listReplaced returns the existing devices that another one has replaced, or at least those that the selection needs.
func (s deviceSelection) listReplaced(ctx context.Context, client *planeclient.Client, selected []lookup.Device) ([]lookup.Device, error) {
	if s.selectsOnlyByLabels() && s.filter.LabelSelector == "" { // they are selected already
		return nil, nil
	}

	// The plane tests only a label with a value, so any other selector downloads all machines.
	selector := naming.ReplacedByLabel
	if len(selected) == 1 && !s.selectsOnlyByLabels() {
		if name := cmp.Or(selected[0].Labels[naming.ReplacedByLabel], selected[0].Name); wire.CheckName(name) == nil {
			selector += "=" + name
		}
	}

	return listDevices(ctx, filteredMachines{client, wire.MachineFilter{LabelSelector: selector}})
}

func listDevices(ctx context.Context, source machineSource) (devices []lookup.Device, err error) {
	err = eachListed(ctx, source, func(m *wire.Machine) error {
		devices = append(devices, lookup.ExistingDevice(m))
		return nil
	})
	return devices, err
}

// selectDeleted returns the deleted machines that the arguments or the selector match. The name of an existing machine means
// only that machine.
func (s deviceSelection) selectDeleted(deleted []wire.FormerMachine, existing []lookup.Device) (selected []lookup.Device) {
	inUse := map[string]bool{}
	for _, d := range existing {
		inUse[d.Name] = true
	}
	named := slices.DeleteFunc(slices.Concat(s.words.NamesOrPrefixes, s.words.ExactNames), func(word string) bool { return inUse[word] })

	for _, m := range deleted {
		if s.matchesDeleted(m, named) && !s.except.Has(m.Name, m.ID) {
			selected = append(selected, lookup.DeletedDevice(m))
		}
	}
	return selected
}

func (s deviceSelection) matchesDeleted(m wire.FormerMachine, named []string) bool {
	f := s.filter
	testsState := f != wire.MachineFilter{LabelSelector: f.LabelSelector, Owner: f.Owner, Names: f.Names, ExceptNames: f.ExceptNames}
	isNamed := slices.ContainsFunc(named, func(word string) bool { return naming.AbbreviatesMachine(word, m.Name, m.ID) })

	switch {
	case !s.words.OnlyPatterns():
		return isNamed || s.patterns.Has(m.Name, m.ID)
	case testsState, f.Owner != "" && f.Owner != m.Owner:
		return false
	case len(s.words.Patterns) > 0 && !s.patterns.Has(m.Name, m.ID):
		return false
	}
	return s.labels.Match(lookup.DeletedDevice(m).OwnLabels())
}
