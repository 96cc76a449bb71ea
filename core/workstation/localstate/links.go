package localstate

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/naming"
)

// Links stores the SSH destinations of machines.
type Links struct{ plane *Plane }

// Links returns the links that are stored for this plane.
func (p *Plane) Links() Links { return Links{p} }

// Link records a machine's SSH destination.
type Link = sshlink.Link

type linkFile struct {
	LinksByID map[string]Link `json:"links"` // the key is the machine ID
}

// linkStore caches a plane's links in memory. All Plane values in one command share it, so links.json is parsed again
// only when it changes.
type linkStore struct {
	writer      linkWriter
	cachedIndex durable.CachedJSON[linkIndex]
}

// linkIndex is the content of links.json, prepared for lookups. It must not be modified afterward.
type linkIndex struct {
	linkFile
	sorted []Link // by name and ID
}

func (i *linkIndex) repairAndSort() {
	for id, l := range i.LinksByID {
		if l.UsesSudo() { // older versions wrongly put root@ in the destination of a sudo link
			l.Host = strings.TrimPrefix(l.Host, "root@")
			i.LinksByID[id] = l
		}
	}
	i.sorted = slices.SortedFunc(maps.Values(i.LinksByID), func(a, b Link) int {
		return cmp.Or(strings.Compare(a.MachineName, b.MachineName), strings.Compare(a.MachineID, b.MachineID))
	})
}

func (s Links) linkStore() *linkStore {
	if s.plane.sharedLinkCache != nil {
		return s.plane.sharedLinkCache
	}
	return &s.plane.privateLinkCache
}

func (s Links) linkIndex() (linkIndex, error) {
	return s.linkStore().cachedIndex.ReadAndPrepare(s.plane.filePath("links.json"), (*linkIndex).repairAndSort)
}

// All returns all links, sorted by name and ID.
func (s Links) All() ([]Link, error) {
	x, err := s.linkIndex()
	if err != nil {
		return nil, err
	}
	return append([]Link{}, x.sorted...), nil
}

// Find looks up a stored link as FindLink does, but uses the index when "word" is a full name or ID.
func (s Links) Find(word string, exact bool) (l Link, found bool, err error) {
	x, err := s.linkIndex()
	if err != nil {
		return l, false, err
	}

	if l, found := x.LinksByID[word]; found {
		return l, true, nil
	}

	first, _ := slices.BinarySearchFunc(x.sorted, word, func(l Link, name string) int { return strings.Compare(l.MachineName, name) })
	end := first
	for end < len(x.sorted) && x.sorted[end].MachineName == word {
		end++
	}

	if exact || end > first {
		return FindLink(x.sorted[first:end], word, true)
	}

	return FindLink(x.sorted, word, false)
}

// Get returns the link of a machine.
func (s Links) Get(machine string) (l Link, found bool, err error) {
	x, err := s.linkIndex()
	l, found = x.LinksByID[machine]
	l.SSHArgs = slices.Clone(l.SSHArgs)
	return l, found, err
}

// Save adds or replaces the link of l.MachineID. It removes any other link that points to the same host
// and data directory, because a directory holds only one machine.
func (s Links) Save(ctx context.Context, l Link) error { return s.SaveAll(ctx, []Link{l}) }

// SaveAll is like Save for each link in turn, with one write.
func (s Links) SaveAll(ctx context.Context, links []Link) error {
	ids := make([]string, len(links))
	for i, l := range links {
		ids[i] = l.MachineID
	}

	if err := s.plane.TeamChangeQueue().queueForMachines(ChangeLink, ids); err != nil {
		return err
	}

	return s.updateLinks(ctx, func(m map[string]Link) {
		holder := map[[3]string]string{}
		for _, l := range links {
			m[l.MachineID], holder[l.InstallationKey()] = l, l.MachineID
		}
		maps.DeleteFunc(m, func(machine string, l Link) bool {
			last, taken := holder[l.InstallationKey()]
			return l.DataDir != "" && taken && last != machine
		})
	})
}

// ConnectAttempt is the outcome and time of an attempt to connect to a machine. It is stored in Link.LastResult and
// Link.LastResultAt.
type ConnectAttempt struct {
	Result string
	At     wire.TimeText
}

// RecordAttempts stores the attempts of linked machines, by ID, with one write.
func (s Links) RecordAttempts(ctx context.Context, attempts map[string]ConnectAttempt) error {
	return s.updateLinks(ctx, func(m map[string]Link) {
		for id, attempt := range attempts {
			if l, ok := m[id]; ok {
				l.LastResult = attempt.Result
				l.LastResultAt = attempt.At
				m[id] = l
			}
		}
	})
}

// Update applies change() to a machine's link. It does nothing if the machine is not linked.
func (s Links) Update(ctx context.Context, machine string, change func(*Link)) error {
	return s.updateLinks(ctx, func(m map[string]Link) {
		if l, ok := m[machine]; ok {
			change(&l)
			m[machine] = l
		}
	})
}

// copyLinks copies links from another Plane's state, without overwriting existing ones.
func (s Links) copyLinks(ctx context.Context, from *Plane) error {
	links, err := from.Links().All()
	if err != nil || len(links) == 0 {
		return err
	}
	return s.updateLinks(ctx, func(m map[string]Link) {
		for _, l := range links {
			if _, ok := m[l.MachineID]; !ok {
				m[l.MachineID] = l
			}
		}
	})
}

// Remove removes the links of machines from this workstation, with one write.
func (s Links) Remove(ctx context.Context, machines ...string) error {
	return s.updateLinks(ctx, func(m map[string]Link) {
		for _, id := range machines {
			delete(m, id)
		}
	})
}

// FindLink looks up a link by machine ID or name. Unless "exact" is set, a unique ID prefix also matches. If
// several links match, FindLink returns a usage error.
func FindLink(links []Link, machine string, exact bool) (l Link, found bool, err error) {
	matches := []func(*Link) bool{
		func(l *Link) bool { return l.MachineID == machine },
		func(l *Link) bool { return l.MachineName == machine },
		func(l *Link) bool { return naming.AbbreviatesMachine(machine, l.MachineName, l.MachineID) },
	}

	if exact {
		matches = matches[:2]
	}

	for _, match := range matches {
		var fit []Link
		for i := range links {
			if match(&links[i]) {
				fit = append(fit, links[i])
			}
		}

		switch {
		case len(fit) == 1:
			return fit[0], true, nil
		case len(fit) > 1:
			names := make([]string, len(fit))
			for i, l := range fit {
				names[i] = l.MachineName + " (" + l.MachineID + ")"
				if l.Account != "" {
					names[i] += " of account " + l.Account
				}
			}
			return Link{}, false, fault.New(fault.Usage, "ambiguous", "%q matches %d machines: %s", machine, len(fit), strings.Join(names, ", "))
		}
	}

	return Link{}, false, nil
}

// Has reports whether exactly one link has this name or ID.
func (s Links) Has(machine string) bool {
	_, found, _ := s.Find(machine, true) // the caller that needs the link reports the error
	return found
}

// AddKeyToLinksWithKeys adds an SSH key file to every link that already specifies keys with -i.
func (s Links) AddKeyToLinksWithKeys(ctx context.Context, file string) error {
	return s.updateLinks(ctx, func(links map[string]Link) {
		for id, l := range links {
			l.SSHArgs = ExtendIdentityFlags(l.SSHArgs, file)
			links[id] = l
		}
	})
}

// ExtendIdentityFlags adds a key file to ssh flags that already contain -i. It leaves other flags unchanged, because the
// user's SSH configuration then chooses the key.
func ExtendIdentityFlags(args []string, file string) []string {
	flags, err := sshconfig.ParseFlags(args)
	if err != nil || len(flags.IdentityFiles) == 0 || slices.Contains(flags.IdentityFiles, file) {
		return args
	}
	flags.IdentityFiles = append([]string{file}, flags.IdentityFiles...)
	return flags.Args()
}
