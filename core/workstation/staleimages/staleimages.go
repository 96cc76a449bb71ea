// Package staleimages finds the disk images and unused admissions that a rotation makes outdated.
//
// An image or admission contains the plane's URL and root certificate from the time when it was created. It also
// contains the gate token, unless it has a join token instead. It becomes outdated when any of those is rotated.
//
// The plane knows about admissions, and about images with a join token. Other images are recorded only in the team's
// directory, so a workstation without the team does not find them.
//
// This package only reads, and does not depend on the command line.
package staleimages

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/team"
)

// joinFile is an image that is not retired, or an admission that a machine can still use.
type joinFile struct {
	name         string
	machineID    string // empty for an image
	createdAt    time.Time
	hasJoinToken bool
}

func (f joinFile) dependsOnSetting(kind string) bool {
	return kind != wire.MaterialGate || !f.hasJoinToken
}

// JoinFiles has the images and admissions of one plane.
type JoinFiles struct {
	all                []joinFile
	rotatedAtBySetting map[string]wire.Time
}

// Names has sorted names of images and of admitted machines. They are not escaped.
type Names struct {
	Images     []string `json:"images,omitempty"`     // the names of the images, sorted
	Admissions []string `json:"admissions,omitempty"` // the names of the admitted machines, sorted
}

// FindJoinFiles asks the plane and reads the team's directory. After an error, the result has what FindJoinFiles has found so far.
func FindJoinFiles(ctx context.Context, deps team.Deps, client *planeclient.Client) (JoinFiles, error) {
	tokens, err := client.JoinTokens(ctx)
	if err != nil {
		return JoinFiles{}, err
	}

	found := JoinFiles{rotatedAtBySetting: tokens.MaterialReplacedAt}
	if found.all, err = unusedAdmissions(ctx, client, tokens.AdmissionMachineIDs); err != nil {
		return found, err
	}

	var recorded []team.Image
	if team.HasImages(deps.Plane) {
		recorded, err = team.Images(ctx, deps)
	}

	found.all = append(found.all, activeImages(recorded, tokens.Images)...)
	return found, err
}

func unusedAdmissions(ctx context.Context, client *planeclient.Client, withToken []string) (found []joinFile, err error) {
	slices.Sort(withToken)
	list, err := client.Machines(ctx, wire.MachineFilter{Presence: wire.Never})
	for _, m := range list.Machines {
		if m.Admission != nil && !m.Admission.Expired && m.Credential.IssuedAt != nil {
			_, joinToken := slices.BinarySearch(withToken, m.ID)
			found = append(found, joinFile{name: phrase.MachineNameOrID(m.Name, m.ID), machineID: m.ID,
				createdAt: m.Credential.IssuedAt.Time, hasJoinToken: joinToken})
		}
	}
	return found, err
}

func activeImages(recorded []team.Image, tokens []wire.ImageToken) []joinFile {
	byKey := map[string]joinFile{}
	for _, token := range tokens {
		byKey[token.ImagePublicKey] = joinFile{name: token.ImageName, createdAt: token.CreatedAt.Time, hasJoinToken: true}
	}

	for _, image := range recorded {
		switch key := string(image.SigningKey); {
		case image.Retired:
			delete(byKey, key)
		case !byKey[key].hasJoinToken:
			byKey[key] = joinFile{name: image.Name, createdAt: image.MadeAt.Add(time.Second)} // round up, because MadeAt is truncated to seconds
		}
	}

	return slices.Collect(maps.Values(byKey))
}

func (files JoinFiles) isOutdated(f joinFile) bool {
	for kind, at := range files.rotatedAtBySetting {
		if f.dependsOnSetting(kind) && f.createdAt.Before(at.Time) {
			return true
		}
	}
	return false
}

// WouldBeOutdatedBy returns the files that work now, but would become outdated by rotating this kind of shared setting, such as
// wire.MaterialGate.
func (files JoinFiles) WouldBeOutdatedBy(kind string) Names {
	return files.namesWhere(func(f joinFile) bool { return f.dependsOnSetting(kind) && !files.isOutdated(f) })
}

// Outdated returns the files that a rotation has made outdated, and that must be created again. It omits an image that
// has already been rebuilt under the same name.
func (files JoinFiles) Outdated() Names {
	outdated := files.namesWhere(files.isOutdated)
	current := files.namesWhere(func(f joinFile) bool { return !files.isOutdated(f) })
	outdated.Images = slices.DeleteFunc(outdated.Images, func(name string) bool { return slices.Contains(current.Images, name) })
	if len(outdated.Images) == 0 {
		outdated.Images = nil
	}
	return outdated
}

// HasJoinToken reports whether a machine has an unused admission that does not depend on the gate token.
func (files JoinFiles) HasJoinToken(machine string) bool {
	return machine != "" && slices.ContainsFunc(files.all, func(f joinFile) bool { return f.machineID == machine && f.hasJoinToken })
}

func (files JoinFiles) namesWhere(selects func(joinFile) bool) (names Names) {
	for _, f := range files.all {
		switch {
		case !selects(f):
		case f.machineID == "":
			names.Images = append(names.Images, f.name)
		default:
			names.Admissions = append(names.Admissions, f.name)
		}
	}

	slices.SortFunc(names.Admissions, nameset.CompareNatural)
	slices.SortFunc(names.Images, nameset.CompareNatural)
	names.Images = slices.Compact(names.Images)
	return names
}
