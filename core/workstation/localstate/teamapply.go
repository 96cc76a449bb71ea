package localstate

import (
	"context"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// applyMachines copies the team's links into links.json, so that commands and the mux treat them like any other link.
//
// It is a three-way merge of the team's entry, the entry as it was last applied, and the local link. A link that the
// user created is kept until the team's link for that machine changes. A local change that has not been saved to the
// team is always kept.
//
// links.json is written before the record of what was applied. A crash in between makes a team link look like the
// user's own, which is harmless.

// appliedEntry is a copy of a machine's team entry, as of the last time that applyMachines ran.
type appliedEntry struct {
	Name        string        `json:"name,omitempty"`
	AudienceKey string        `json:"address,omitempty"`
	Link        *teamdir.Link `json:"link,omitempty"`
	// These fields are set only for a team whose member lists form a chain.
	JoinAudienceKey string            `json:"join_address,omitempty"`
	JoinKey         machinekey.Public `json:"join_key,omitempty"`
	Labels          map[string]string `json:"labels,omitempty"`
	Key             machinekey.Public `json:"key,omitempty"`
	KeySince        time.Time         `json:"key_since,omitzero"` // when this workstation first saw Key
	// Imported is the destination of the local link that was created from Link. It is nil if no link was created, for
	// example because the user has their own.
	Imported []string `json:"imported,omitempty"`
	// Personal holds the ssh flags of the user's last link to the machine. fleet deletes the link while a colleague's
	// change to it waits for the user's approval, and afterward restores the user's -i and -F from here.
	Personal []string `json:"personal,omitempty"`
}

// TeamMachines returns the accepted entries of a team, with the deleted ones.
func (d Dirs) TeamMachines(v *teamdir.View) (machines []teamdir.Machine, err error) {
	state, err := d.TeamStateDir(v.List.Team)
	if err != nil {
		return nil, err
	}
	err = durable.ReadJSON(filepath.Join(state, TeamFileName(v, TeamMachinesFile)), &machines)
	return machines, err
}

// appliedEntries returns the team's entries by machine ID, as applyMachines last stored them. The caller must not
// modify the map.
func (s TeamEntries) appliedEntries() (map[string]appliedEntry, error) {
	s.plane.team.mu.Lock()
	defer s.plane.team.mu.Unlock()
	if s.plane.team.entriesByID != nil {
		return s.plane.team.entriesByID, nil
	}
	shared := map[string]appliedEntry{}
	if err := durable.ReadJSON(s.plane.filePath(teamSharedFile), &shared); err != nil {
		return nil, err
	}
	s.plane.team.entriesByID = shared
	return shared, nil
}

// applyRun is one run of applyMachines.
type applyRun struct {
	settings         TeamSettings
	hasUnsavedChange map[string]bool // the machines with a local change that the team does not have yet
	before           map[string]appliedEntry
	after            map[string]appliedEntry
}

func (s TeamEntries) applyMachines(ctx context.Context, choice TeamSettings, machines []teamdir.Machine) error {
	a := applyRun{settings: choice, hasUnsavedChange: map[string]bool{}, before: map[string]appliedEntry{}, after: map[string]appliedEntry{}}
	if err := durable.ReadJSON(s.plane.filePath(teamSharedFile), &a.before); err != nil {
		return err
	}

	changes, err := s.plane.Changes().All()
	if err != nil {
		return err
	}

	for _, change := range changes {
		a.hasUnsavedChange[change.Subject] = a.hasUnsavedChange[change.Subject] || !slices.Contains([]string{ChangeAudienceKey, ChangeKey, ChangeLabel}, change.Kind)
	}

	if err := s.plane.Links().saveFormerNames(machines); err != nil {
		return err
	}
	if err := s.plane.Links().updateLinks(ctx, func(links map[string]Link) { a.applyLinks(links, machines) }); err != nil {
		return err
	}

	for _, m := range machines {
		if err := s.applyAudienceKey(m, a.before[m.ID], a.hasUnsavedChange[m.ID]); err != nil {
			return err
		}
		if err := s.applySigningKey(m, a.before[m.ID]); err != nil {
			return err
		}
	}

	s.plane.team.mu.Lock()
	defer s.plane.team.mu.Unlock()

	s.plane.team.entriesByID = nil
	s.plane.team.idsByName = nil
	return writeJSON(s.plane.filePath(teamSharedFile), a.after)
}

func (a *applyRun) applyLinks(links map[string]Link, machines []teamdir.Machine) {
	for _, m := range machines {
		if m.Deleted {
			delete(links, m.ID)
			continue
		}

		shared := appliedEntry{Name: m.Name, AudienceKey: m.AudienceKey, Key: m.Key, Labels: m.Labels, Link: m.Link, Personal: a.before[m.ID].Personal}
		shared.JoinAudienceKey = m.JoinAudienceKey
		shared.JoinKey = m.JoinKey

		shared.KeySince = a.before[m.ID].KeySince
		if m.Key != a.before[m.ID].Key {
			shared.KeySince = time.Now().Truncate(time.Millisecond)
		}

		if local, linked := links[m.ID]; linked {
			shared.Personal = local.SSHArgs
		}

		shared.Imported = a.applyLink(links, m, shared.Personal)
		a.after[m.ID] = shared
	}

	for id, was := range a.before {
		_, stays := a.after[id]
		if !stays && slices.Equal(links[id].DestinationArgs(), was.Imported) {
			delete(links, id) // the team no longer has the machine, and the user has not edited the link
		}
	}
}

// applyLink brings one local link up to date, and returns the new value of appliedEntry.Imported.
func (a *applyRun) applyLink(links map[string]Link, m teamdir.Machine, personal []string) []string {
	was := a.before[m.ID]
	local, linked := links[m.ID]
	if a.hasUnsavedChange[m.ID] {
		// A job may never be able to save its link, which must still follow a colleague's rename.
		if linked && m.Name != "" && local.MachineName == was.Name {
			local.MachineName = m.Name
			links[m.ID] = local
		}
		return was.Imported
	}

	own := linked && !slices.Equal(local.DestinationArgs(), was.Imported)
	moved := was.Link != nil && !reflect.DeepEqual(was.Link, m.Link)
	if own && !moved {
		if m.Name != "" {
			local.MachineName = m.Name
		}
		links[m.ID] = local
		return nil
	}

	if m.Link == nil || !a.settings.allowsLink(m.Link) {
		delete(links, m.ID)
		return nil
	}

	host, flags := m.Link.Destination()
	if len(a.settings.SSHArgs) > 0 {
		personal = a.settings.SSHArgs
	}

	kept, _ := sshconfig.ParseFlags(personal) // fleet wrote these flags, so they parse
	flags.ConfigFile = kept.ConfigFile
	flags.IdentityFiles = kept.IdentityFiles

	link := Link{MachineID: m.ID, MachineName: m.Name, Host: host, SSHArgs: flags.Args(), Account: m.Link.Account,
		DataDir: m.Link.DataDir, RuntimeDir: m.Link.RuntimeDir, Scope: m.Link.Scope, ServiceManager: m.Link.Manager}
	if slices.Equal(link.DestinationArgs(), local.DestinationArgs()) {
		link.LastResult, link.LastResultAt = local.LastResult, local.LastResultAt
	}

	links[m.ID] = link
	return link.DestinationArgs()
}

// allowsLink reports whether fleet may use a team link: either it needs no approval, or the user approved it.
func (choice TeamSettings) allowsLink(l *teamdir.Link) bool {
	return l.PartsToApprove() == "" || slices.Contains(choice.Allowed, l.PartsToApprove())
}

// applyAudienceKey updates this workstation's own record of a machine's name and encryption key when the team's entry
// changes, because the local record takes precedence. If there is no local record, MachineKeys.AudienceKey falls back to
// the entry, so there is nothing to do.
func (s TeamEntries) applyAudienceKey(m teamdir.Machine, was appliedEntry, unsaved bool) error {
	path := s.plane.filePath(audienceKeyDir, m.ID)
	if unsaved || !Exists(path) {
		return nil
	}
	if m.Deleted {
		return durable.Remove(path)
	}

	var local AudienceKey
	if err := durable.ReadJSON(path, &local); err != nil {
		return err
	}

	changed := local
	if m.Name != "" && local.Name != "" {
		changed.Name = m.Name
	}
	if was.AudienceKey != "" && m.AudienceKey != "" && was.AudienceKey != m.AudienceKey {
		changed.Value = m.AudienceKey
	}
	if changed == local {
		return nil
	}

	return s.plane.MachineKeys().writeAudienceKey(m.ID, changed)
}

// applySigningKey deletes this workstation's own record of a machine's signing key when the team's entry changes, so that
// Machines.SigningKey falls back to the team's key.
func (s TeamEntries) applySigningKey(m teamdir.Machine, was appliedEntry) error {
	path := s.plane.filePath(signingKeyDir, m.ID)
	if (m.Key == was.Key && !m.Deleted) || !Exists(path) || s.plane.Changes().Has(TeamChange{Kind: ChangeKey, Subject: m.ID}) {
		return nil
	}
	return durable.Remove(path)
}
