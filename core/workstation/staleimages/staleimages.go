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

// file is an image that is not retired, or an admission that a machine can still use.
type file struct {
	name      string
	machine   string // empty for an image
	made      time.Time
	joinToken bool
}

func (f file) dependsOn(kind string) bool { return kind != wire.MaterialGate || !f.joinToken }

// Files has the images and admissions of one plane.
type Files struct {
	all      []file
	replaced map[string]wire.Time
}

// Names has sorted names of images and of admitted machines. They are not escaped.
type Names struct {
	Images     []string `json:"images,omitempty"`
	Admissions []string `json:"admissions,omitempty"`
}

// Find asks the plane and reads the team's directory. After an error, the result has what Find has found so far.
func Find(ctx context.Context, s team.Session, client *planeclient.Client) (Files, error) {
	tokens, err := client.JoinTokens(ctx)
	if err != nil {
		return Files{}, err
	}

	found := Files{replaced: tokens.ReplacedAt}
	if found.all, err = admissions(ctx, client, tokens.Admissions); err != nil {
		return found, err
	}

	var recorded []team.Image
	if team.HasImages(s.Plane) {
		recorded, err = team.Images(ctx, s)
	}

	found.all = append(found.all, images(recorded, tokens.Images)...)
	return found, err
}

func admissions(ctx context.Context, client *planeclient.Client, withToken []string) (found []file, err error) {
	slices.Sort(withToken)
	list, err := client.Machines(ctx, wire.MachineFilter{Presence: wire.Never})
	for _, m := range list.Machines {
		if m.Admission != nil && !m.Admission.Expired && m.Credential.IssuedAt != nil {
			_, joinToken := slices.BinarySearch(withToken, m.ID)
			found = append(found, file{name: phrase.MachineName(m.Name, m.ID), machine: m.ID, made: m.Credential.IssuedAt.Time, joinToken: joinToken})
		}
	}
	return found, err
}

func images(recorded []team.Image, tokens []wire.ImageToken) []file {
	byKey := map[string]file{}
	for _, token := range tokens {
		byKey[token.Key] = file{name: token.Name, made: token.CreatedAt.Time, joinToken: true}
	}

	for _, image := range recorded {
		switch key := string(image.Key); {
		case image.Retired:
			delete(byKey, key)
		case !byKey[key].joinToken:
			byKey[key] = file{name: image.Name, made: image.Made.Add(time.Second)} // round up, because Made is truncated to seconds
		}
	}

	return slices.Collect(maps.Values(byKey))
}

func (files Files) isOutdated(f file) bool {
	for kind, at := range files.replaced {
		if f.dependsOn(kind) && f.made.Before(at.Time) {
			return true
		}
	}
	return false
}

// EndedBy returns the files that work now, but would become outdated by rotating this kind of shared setting, such as
// wire.MaterialGate.
func (files Files) EndedBy(kind string) Names {
	return files.names(func(f file) bool { return f.dependsOn(kind) && !files.isOutdated(f) })
}

// Outdated returns the files that a rotation has made outdated, and that must be created again. It omits an image that
// has already been rebuilt under the same name.
func (files Files) Outdated() Names {
	outdated := files.names(files.isOutdated)
	current := files.names(func(f file) bool { return !files.isOutdated(f) })
	outdated.Images = slices.DeleteFunc(outdated.Images, func(name string) bool { return slices.Contains(current.Images, name) })
	if len(outdated.Images) == 0 {
		outdated.Images = nil
	}
	return outdated
}

// HasJoinToken reports whether a machine has an unused admission that does not depend on the gate token.
func (files Files) HasJoinToken(machine string) bool {
	return machine != "" && slices.ContainsFunc(files.all, func(f file) bool { return f.machine == machine && f.joinToken })
}

func (files Files) names(selects func(file) bool) (names Names) {
	for _, f := range files.all {
		switch {
		case !selects(f):
		case f.machine == "":
			names.Images = append(names.Images, f.name)
		default:
			names.Admissions = append(names.Admissions, f.name)
		}
	}

	slices.SortFunc(names.Admissions, nameset.Compare)
	slices.SortFunc(names.Images, nameset.Compare)
	names.Images = slices.Compact(names.Images)
	return names
}
