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

// mergeIntoLocalState copies the team's links into links.json, so that commands and the mux treat them like any other link.
//
// It is a three-way merge of the team's entry, the entry as it was last applied, and the local link. A link that the
// user created is kept until the team's link for that machine changes. A local change that has not been saved to the
// team is always kept.
//
// links.json is written before the record of what was applied. A crash in between makes a team link look like the
// user's own, which is harmless.

// appliedEntry is a copy of a machine's team entry, as of the last time that mergeIntoLocalState ran.
type appliedEntry struct {
	Name        string        `json:"name,omitempty"`
	AudienceKey string        `json:"address,omitempty"`
	Link        *teamdir.Link `json:"link,omitempty"`
	// These fields are set only for a team whose member lists form a chain.
	JoinAudienceKey string            `json:"join_address,omitempty"`
	JoinSigningKey  machinekey.Public `json:"join_key,omitempty"`
	Labels          map[string]string `json:"labels,omitempty"`
	SigningKey      machinekey.Public `json:"key,omitempty"`
	SigningKeySince time.Time         `json:"key_since,omitzero"` // when this workstation first saw SigningKey
	// ImportedDestination is the destination of the local link that was created from Link. It is nil if no link was created, for
	// example because the user has their own.
	ImportedDestination []string `json:"imported,omitempty"`
	// PersonalSSHArgs holds the ssh flags of the user's last link to the machine. fleet deletes the link while a colleague's
	// change to it waits for the user's approval, and afterward restores the user's -i and -F from here.
	PersonalSSHArgs []string `json:"personal,omitempty"`
}

// AcceptedTeamMachines returns the accepted entries of a team, with the deleted ones.
func (d Dirs) AcceptedTeamMachines(v *teamdir.View) (machines []teamdir.Machine, err error) {
	state, err := d.TeamStateDir(v.MemberList.TeamID)
	if err != nil {
		return nil, err
	}
	err = durable.ReadJSON(filepath.Join(state, TeamFileName(v, TeamMachinesFile)), &machines)
	return machines, err
}

// appliedEntries returns the team's entries by machine ID, as mergeIntoLocalState last stored them. The caller must not
// modify the map.
func (e TeamEntries) appliedEntries() (map[string]appliedEntry, error) {
	e.plane.team.mu.Lock()
	defer e.plane.team.mu.Unlock()
	if e.plane.team.entriesByID != nil {
		return e.plane.team.entriesByID, nil
	}
	shared := map[string]appliedEntry{}
	if err := durable.ReadJSON(e.plane.filePath(teamSharedFile), &shared); err != nil {
		return nil, err
	}
	e.plane.team.entriesByID = shared
	return shared, nil
}

// teamMerge is one run of mergeIntoLocalState.
type teamMerge struct {
	settings         TeamSettings
	hasUnsavedChange map[string]bool // the machines with a local change that the team does not have yet
	entriesBefore    map[string]appliedEntry
	entriesAfter     map[string]appliedEntry
}

func (e TeamEntries) mergeIntoLocalState(ctx context.Context, choice TeamSettings, machines []teamdir.Machine) error {
	a := teamMerge{settings: choice, hasUnsavedChange: map[string]bool{}, entriesBefore: map[string]appliedEntry{}, entriesAfter: map[string]appliedEntry{}}
	if err := durable.ReadJSON(e.plane.filePath(teamSharedFile), &a.entriesBefore); err != nil {
		return err
	}

	changes, err := e.plane.TeamChangeQueue().All()
	if err != nil {
		return err
	}

	for _, change := range changes {
		a.hasUnsavedChange[change.SubjectMachineOrHost] = a.hasUnsavedChange[change.SubjectMachineOrHost] ||
			!slices.Contains([]string{ChangeAudienceKey, ChangeKey, ChangeLabel}, change.Kind)
	}

	if err := e.plane.Links().saveFormerNames(machines); err != nil {
		return err
	}
	if err := e.plane.Links().updateLinks(ctx, func(links map[string]Link) { a.mergeLinks(links, machines) }); err != nil {
		return err
	}

	for _, m := range machines {
		if err := e.updateLocalAudienceKey(m, a.entriesBefore[m.ID], a.hasUnsavedChange[m.ID]); err != nil {
			return err
		}
		if err := e.dropStaleSigningKey(m, a.entriesBefore[m.ID]); err != nil {
			return err
		}
	}

	e.plane.team.mu.Lock()
	defer e.plane.team.mu.Unlock()

	e.plane.team.entriesByID = nil
	e.plane.team.idsByName = nil
	return writeJSON(e.plane.filePath(teamSharedFile), a.entriesAfter)
}

func (t *teamMerge) mergeLinks(links map[string]Link, machines []teamdir.Machine) {
	for _, m := range machines {
		if m.Deleted {
			delete(links, m.ID)
			continue
		}

		shared := appliedEntry{Name: m.Name, AudienceKey: m.AudienceKey, SigningKey: m.SigningKey, Labels: m.Labels, Link: m.Link,
			PersonalSSHArgs: t.entriesBefore[m.ID].PersonalSSHArgs}
		shared.JoinAudienceKey = m.JoinAudienceKey
		shared.JoinSigningKey = m.JoinSigningKey

		shared.SigningKeySince = t.entriesBefore[m.ID].SigningKeySince
		if m.SigningKey != t.entriesBefore[m.ID].SigningKey {
			shared.SigningKeySince = time.Now().Truncate(time.Millisecond)
		}

		if local, linked := links[m.ID]; linked {
			shared.PersonalSSHArgs = local.SSHArgs
		}

		shared.ImportedDestination = t.mergeLink(links, m, shared.PersonalSSHArgs)
		t.entriesAfter[m.ID] = shared
	}

	for id, was := range t.entriesBefore {
		_, stays := t.entriesAfter[id]
		if !stays && slices.Equal(links[id].DestinationArgs(), was.ImportedDestination) {
			delete(links, id) // the team no longer has the machine, and the user has not edited the link
		}
	}
}

// mergeLink brings one local link up to date, and returns the new value of appliedEntry.ImportedDestination.
func (t *teamMerge) mergeLink(links map[string]Link, m teamdir.Machine, personal []string) []string {
	was := t.entriesBefore[m.ID]
	local, linked := links[m.ID]
	if t.hasUnsavedChange[m.ID] {
		// A job may never be able to save its link, which must still follow a colleague's rename.
		if linked && m.Name != "" && local.MachineName == was.Name {
			local.MachineName = m.Name
			links[m.ID] = local
		}
		return was.ImportedDestination
	}

	own := linked && !slices.Equal(local.DestinationArgs(), was.ImportedDestination)
	moved := was.Link != nil && !reflect.DeepEqual(was.Link, m.Link)
	if own && !moved {
		if m.Name != "" {
			local.MachineName = m.Name
		}
		links[m.ID] = local
		return nil
	}

	if m.Link == nil || !t.settings.isLinkApproved(m.Link) {
		delete(links, m.ID)
		return nil
	}

	host, flags := m.Link.Destination()
	if len(t.settings.PersonalSSHArgs) > 0 {
		personal = t.settings.PersonalSSHArgs
	}

	kept, _ := sshconfig.ParseFlags(personal) // fleet wrote these flags, so they parse
	flags.ConfigFile = kept.ConfigFile
	flags.IdentityFiles = kept.IdentityFiles

	link := Link{MachineID: m.ID, MachineName: m.Name, Host: host, SSHArgs: flags.Args(), Account: m.Link.Account,
		DataDir: m.Link.DataDir, RuntimeDir: m.Link.RuntimeDir, Scope: m.Link.ServiceScope, ServiceManager: m.Link.ServiceManager}
	if slices.Equal(link.DestinationArgs(), local.DestinationArgs()) {
		link.LastResult, link.LastResultAt = local.LastResult, local.LastResultAt
	}

	links[m.ID] = link
	return link.DestinationArgs()
}

// isLinkApproved reports whether fleet may use a team link: either it needs no approval, or the user approved it.
func (choice TeamSettings) isLinkApproved(l *teamdir.Link) bool {
	return l.DescribeRiskyParts() == "" || slices.Contains(choice.AllowedRiskyLinkParts, l.DescribeRiskyParts())
}

// updateLocalAudienceKey updates this workstation's own record of a machine's name and encryption key when the team's entry
// changes, because the local record takes precedence. If there is no local record, MachineKeys.AudienceKey falls back to
// the entry, so there is nothing to do.
func (e TeamEntries) updateLocalAudienceKey(m teamdir.Machine, was appliedEntry, unsaved bool) error {
	path := e.plane.filePath(audienceKeyDir, m.ID)
	if unsaved || !Exists(path) {
		return nil
	}
	if m.Deleted {
		return durable.Remove(path)
	}

	var local AudienceKeyRecord
	if err := durable.ReadJSON(path, &local); err != nil {
		return err
	}

	changed := local
	if m.Name != "" && local.MachineName != "" {
		changed.MachineName = m.Name
	}
	if teamdir.IsQuarantined(m.Labels) {
		changed.MachineName = m.Name
	}
	if was.AudienceKey != "" && m.AudienceKey != "" && was.AudienceKey != m.AudienceKey {
		changed.Value = m.AudienceKey
	}
	if changed == local {
		return nil
	}

	return e.plane.MachineKeys().writeAudienceKey(m.ID, changed)
}

// dropStaleSigningKey deletes this workstation's own record of a machine's signing key when the team's entry changes, so that
// MachineKeys.SigningKey falls back to the team's key.
func (e TeamEntries) dropStaleSigningKey(m teamdir.Machine, was appliedEntry) error {
	path := e.plane.filePath(signingKeyDir, m.ID)
	isStillCurrent := m.SigningKey == was.SigningKey && !m.Deleted
	if isStillCurrent || !Exists(path) ||
		e.plane.TeamChangeQueue().Has(TeamChange{Kind: ChangeKey, SubjectMachineOrHost: m.ID}) {
		return nil
	}
	return durable.Remove(path)
}
