package steps

import (
	"slices"
	"testing"

	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

// unit returns one service file, or none for empty content.
func unit(content string) []sdk.File {
	if content == "" {
		return nil
	}
	return []sdk.File{{Path: "/unit", Content: []byte(content)}}
}

func hashOf(content string) []servicestate.FileHash {
	return []servicestate.FileHash{servicestate.HashFile("/unit", []byte(content))}
}

func TestEditedServiceFileIsNeverReplaced(t *testing.T) { // R4
	for _, c := range []struct {
		name                  string
		onDisk, written, next string // the old plugin renders "v1"
		differs, edited       bool
		restores              string
	}{
		{"unchanged", "v1", "v1", "v1", false, false, "v1"},
		{"new version", "v1", "v1", "v2", true, false, "v1"},
		{"recorded hash of a pruned version", "v0", "v0", "v2", true, false, "v0"},
		{"released install matches its plugin", "v1", "", "v2", true, false, "v1"},
		{"released install was edited", "mine", "", "v2", true, true, "mine"},
		{"edited, and the version changes it", "mine", "v1", "v2", true, true, "mine"},
		{"edited, and the version does not change it", "mine", "v1", "v1", false, false, ""},
		{"edited into the new content", "v2", "v1", "v2", false, false, "v2"},
		{"moved away", "", "v1", "v2", true, false, "v1"},
		{"dropped by the version", "v1", "v1", "", true, false, "v1"},
		{"edited and dropped", "mine", "v1", "", true, true, "mine"},
	} {
		p := planFiles(unit("v1"), unit(c.next), map[string][]byte{"/unit": []byte(c.onDisk)},
			fileHistory{lastWritten: hashOf(c.written), uneditedHashes: hashOf("v1")}, false)
		if p.differs != c.differs || slices.Contains(p.editedPaths, "/unit") != c.edited || string(p.oldFiles[0].Content) != c.restores {
			t.Errorf("%s: got %+v", c.name, p)
		}
	}
}

func TestOnlyEssentialChangesMatter(t *testing.T) { // R4
	const v1, tuned = "# Written by fleet. Old.\n/home/a/v1\n", "# Written by fleet. New.\n%h/v1\nTasksMax=90%\n"
	for _, c := range []struct {
		name, onDisk, next                  string // a released install wrote v1, and recorded no hash
		overwrite, differs, matters, edited bool
	}{
		{name: "task limit", onDisk: v1, next: tuned, differs: true},
		{name: "other change", onDisk: v1, next: "v2", differs: true, matters: true},
		{name: "missing", next: tuned, differs: true, matters: true},
		{name: "edited, same version", onDisk: "mine", next: v1},
		{name: "edited, task limit", onDisk: "mine", next: tuned},
		{name: "edited, other change", onDisk: "mine", next: "v2", differs: true, matters: true, edited: true},
		{name: "overwritten", onDisk: "mine", next: v1, overwrite: true, differs: true, matters: true, edited: true},
		{name: "nothing to overwrite", onDisk: v1, next: v1, overwrite: true},
	} {
		history := fileHistory{uneditedHashes: hashOf(v1), oldRendered: unit(v1), home: "/home/a"}
		p := planFiles(unit(v1), unit(c.next), map[string][]byte{"/unit": []byte(c.onDisk)}, history, c.overwrite)
		if p.differs != c.differs || p.isSignificant != c.matters || (len(p.editedPaths) > 0) != c.edited {
			t.Errorf("got %+v, want %+v", p, c)
		}
	}
}

func TestLimitsOfServiceStep(t *testing.T) { // R4, R40
	for _, c := range []struct {
		name, scope, owner, unit string
		uid, sessions            int
		remote, kills, keeps     bool
		edited                   []string
		overwrite                bool
	}{
		{name: "user service", scope: agentpath.ScopeUser, uid: 7},
		{name: "root's service", scope: agentpath.ScopeSystem, owner: "root"},
		{name: "system service of another account", scope: agentpath.ScopeSystem, uid: 7, keeps: true},
		{name: "root's file in user scope", scope: agentpath.ScopeUser, owner: "root", uid: 7, keeps: true},
		{name: "from the workstation", scope: agentpath.ScopeSystem, owner: "root", uid: 7, remote: true},
		{name: "renamed from the workstation", scope: agentpath.ScopeSystem, uid: 7, remote: true, unit: "new", keeps: true},
		{name: "renamed on the machine", scope: agentpath.ScopeUser, uid: 7, unit: "new"},
		{name: "sessions survive", scope: agentpath.ScopeUser, uid: 7, sessions: 1},
		{name: "sessions would die", scope: agentpath.ScopeUser, uid: 7, sessions: 1, kills: true, keeps: true},
		{name: "edited file", scope: agentpath.ScopeUser, uid: 7, edited: []string{"/unit"}, keeps: true},
		{name: "--overwrite-service-files", scope: agentpath.ScopeUser, uid: 7, edited: []string{"/unit"}, overwrite: true},
	} {
		change := &serviceChange{inst: &Installation{Scope: c.scope, Facts: &hostshell.Facts{UID: c.uid}}, onWorkstation: c.remote, restartKeepsSessions: !c.kills,
			nextConfig: serviceConfig{Files: []sdk.File{{Owner: c.owner}}, Record: wire.ServiceRecord{Unit: c.unit}}}
		change.editedPaths, change.req.OverwriteEdits = c.edited, c.overwrite
		if why := change.refusalReason(c.sessions); (why != nil) != c.keeps {
			t.Errorf("%s: got %+v", c.name, why)
		}
	}
}

func TestRootCopyIsChosenByItsOriginalFiles(t *testing.T) { // R4
	for _, c := range []struct {
		name, saved, wanted string // fleet had written "v1"
		overwrite, used     bool
	}{
		{name: "not edited", saved: "v1", wanted: "v1", used: true},
		{name: "edited", saved: "mine", wanted: "v1", used: true},
		{name: "edited, and the user wants no edits", saved: "mine", wanted: "v1", overwrite: true},
		{name: "another version", saved: "mine", wanted: "v0"},
	} {
		saved := savedServiceConfig{serviceConfig{Files: unit(c.saved)}, servicestate.State{WrittenFiles: hashOf("v1")}}
		change := &serviceChange{req: ServiceRequest{OverwriteEdits: c.overwrite}, savedConfigs: []savedServiceConfig{saved}}
		if used := change.useSavedConfig(hashOf(c.wanted)); used != c.used {
			t.Errorf("%s: the copy is used: %v", c.name, used)
		} else if used && !slices.Equal(change.renderedHashes, hashOf("v1")) {
			t.Errorf("%s: want the hash of the original file, got %v", c.name, change.renderedHashes)
		}
	}
}
