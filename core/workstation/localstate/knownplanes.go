package localstate

import (
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/system/durable"
)

// KnownPlanes returns the sorted URLs of the planes that this workstation has used.
func (d Dirs) KnownPlanes() (urls []string) {
	planes, err := d.stateFile("planes")
	if err != nil {
		return nil
	}

	entries, _ := os.ReadDir(planes) // the directory does not exist until a plane is first used
	for _, e := range entries {
		var record planeRecord
		if durable.ReadJSON(filepath.Join(planes, e.Name(), "plane.json"), &record) == nil && record.URL != "" {
			urls = append(urls, record.URL)
		}
	}

	slices.Sort(urls)
	return slices.Compact(urls)
}

// KnowsOtherPlane reports whether this workstation has used a plane other than the one at this URL. A plane's former
// URLs are not other planes. With an empty URL, it reports whether the workstation has used two planes.
func (d Dirs) KnowsOtherPlane(url string) bool {
	known := d.KnownPlanes()
	if url == "" && len(known) > 0 {
		url = known[0]
	}

	hasURL := func(plane, url string) bool {
		if !slices.Contains(known, plane) { // OpenPlane would create its directory
			return false
		}
		p, err := d.OpenPlane(plane)
		if err != nil {
			return false
		}
		urls, _ := p.URLs() // without them, a former URL counts as another plane
		return slices.Contains(urls.Known, url)
	}
	return slices.ContainsFunc(known, func(other string) bool {
		return other != url && !hasURL(url, other) && !hasURL(other, url)
	})
}

// CurrentURL returns the URL at which the workstation now uses the plane that had this one: that of the plane's latest login, or
// the URL that the user has moved it to since.
func (d Dirs) CurrentURL(url string) string {
	known := d.KnownPlanes()
	if len(known) == 1 || !slices.Contains(known, url) {
		return url
	}
	latest, err := d.OpenPlane(url)
	if err != nil {
		return url
	}

	urls, _ := latest.URLs() // without them, the plane has not moved
	for _, other := range urls.Known {
		if !slices.Contains(known, other) { // OpenPlane would create its directory
			continue
		}
		if p, err := d.OpenPlane(other); err == nil && p.replaces(latest, d) {
			latest = p
		}
	}
	return latest.URL()
}

// replaces reports whether p is newer state of the same plane. A move copies the login.
func (p *Plane) replaces(other *Plane, d Dirs) bool {
	if p.record.SessionExpires != other.record.SessionExpires {
		return p.record.SessionExpires > other.record.SessionExpires
	}
	return other.StateAtNewURL(d) != nil
}

// PlaneURLForHost returns the URL of the only known plane with this host name, or with this host and port. It returns any
// other word unchanged.
func (d Dirs) PlaneURLForHost(word string) string {
	if word == "" || strings.Contains(word, "://") {
		return word
	}
	matches := slices.DeleteFunc(d.KnownPlanes(), func(known string) bool {
		u, err := url.Parse(known)
		if err != nil {
			return true
		}
		return !strings.EqualFold(word, u.Hostname()) && !strings.EqualFold(word, u.Host)
	})
	if len(matches) != 1 {
		return word
	}
	return matches[0]
}

// SuggestOtherTeamDir suggests a directory for this plane's team, when the path "taken" already holds another plane's team.
// It appends the plane's host name to that path.
func (p *Plane) SuggestOtherTeamDir(taken string) string {
	host := strings.TrimSuffix(strings.TrimPrefix(p.URL(), "https://"), ":8443")
	return taken + "-" + strings.NewReplacer(":", "-", "[", "", "]", "").Replace(host)
}
