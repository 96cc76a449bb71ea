package localstate

import (
	"context"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/system/durable"
)

// URLs lists the plane URLs that the user has typed or signed on this workstation. fleet cannot rely on the
// plane's own list, because a compromised plane could claim another plane's URLs. The data has its own file,
// urls.json, because older versions of fleet reject unknown fields in plane.json.
type URLs struct {
	Known []string `json:"known"`
	// RotatingTo is the target of the user's most recent URL rotation, or "" if there was none.
	RotatingTo string `json:"to,omitempty"`
}

// URLs returns every URL that the user has typed, signed or logged in to for this plane, including p.URL().
func (p *Plane) URLs() (URLs, error) {
	var u URLs
	err := durable.ReadJSON(p.filePath("urls.json"), &u)
	u = u.withKnown(p.URL())
	for _, other := range p.loginsAtOtherURLs() {
		u = u.withKnown(other.URL())
	}
	return u, err
}

// loginsAtOtherURLs returns the logins that are stored under this plane's other URLs, for example from before the
// plane moved. Each plane creates its own root certificate, so logins that share a root belong to the same
// plane. For a plane with a publicly trusted certificate, loginsAtOtherURLs returns nil.
func (p *Plane) loginsAtOtherURLs() (all []*Plane) {
	if p.RootsPEM() == planeclient.SystemRoots || p.noStateErr != nil {
		return nil
	}

	dirs, _ := filepath.Glob(filepath.Join(filepath.Dir(p.dir), "*"))
	for _, dir := range dirs {
		other := &Plane{dir: dir}
		if err := durable.ReadJSON(other.filePath("plane.json"), &other.record); err != nil || other.URL() == "" || dir == p.dir {
			continue
		}
		if planeclient.HasRoot(p.RootsPEM(), other.RootsPEM()) {
			all = append(all, other)
		}
	}

	return all
}

// RecordURLs records plane URLs that the user has typed or signed. If "to" is not empty, it is also recorded
// as the target of the current URL rotation.
func (p *Plane) RecordURLs(ctx context.Context, to string, known ...string) error {
	var u URLs
	return p.updateJSON(ctx, "urls.json", &u, func() error {
		u = u.withKnown(known...)
		if to != "" {
			u = u.withKnown(to)
			u.RotatingTo = to
		}
		return nil
	})
}

func (u URLs) withKnown(urls ...string) URLs {
	for _, url := range urls {
		if !slices.Contains(u.Known, url) {
			u.Known = append(u.Known, url)
		}
	}
	return u
}
