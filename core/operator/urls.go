package operator

import (
	"context"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/durable"
	"fleet.example/fleet/core/planeclient"
)

// URLs are the URLs of a plane that the person has named or signed on this computer. The plane also reports
// its URLs, but a compromised plane could report another plane's URLs. The list is stored separately, in
// urls.json, because older versions of fleet refuse unknown fields in plane.json.
type URLs struct {
	Known []string `json:"known"`
	// To is the URL to which the person last moved the plane, or "".
	To string `json:"to,omitempty"`
}

// URLs returns the URLs that the person has named or signed, and those at which the person has
// logged in. The URL of p itself is always among them.
func (p *Plane) URLs() (URLs, error) {
	var u URLs
	err := durable.ReadJSON(p.file("urls.json"), &u)
	u = u.with(p.URL())
	for _, other := range p.otherLogins() {
		u = u.with(other.URL())
	}
	return u, err
}

// otherLogins returns the logins of the person at other URLs of this plane, for example from before
// somebody moved the plane. Two logins belong to the same plane if fleet trusts the same root
// certificate for both, because each plane creates its own. Planes with a public certificate cannot
// be compared in this way.
func (p *Plane) otherLogins() (all []*Plane) {
	if p.RootsPEM() == planeclient.SystemRoots {
		return nil
	}
	dirs, _ := filepath.Glob(filepath.Join(filepath.Dir(p.dir), "*"))
	for _, dir := range dirs {
		other := &Plane{dir: dir}
		if err := durable.ReadJSON(other.file("plane.json"), &other.rec); err != nil || other.URL() == "" || dir == p.dir {
			continue
		}
		if planeclient.HasRoot(p.RootsPEM(), other.RootsPEM()) {
			all = append(all, other)
		}
	}
	return all
}

// KeepURLs adds URLs of the plane that the person has named or signed. If "to" is not empty, it is recorded
// as the URL to which the person is moving the plane.
func (p *Plane) KeepURLs(ctx context.Context, to string, known ...string) error {
	var u URLs
	return durable.UpdateJSON(ctx, p.file("urls.json"), &u, func() error {
		u = u.with(known...)
		if to != "" {
			u = u.with(to)
			u.To = to
		}
		return nil
	})
}

func (u URLs) with(urls ...string) URLs {
	for _, url := range urls {
		if !slices.Contains(u.Known, url) {
			u.Known = append(u.Known, url)
		}
	}
	return u
}
