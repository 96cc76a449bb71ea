package signedconfig

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/rotation"
)

// maxFormerURLs is how many former URLs a plane remembers. A signed statement must list them all and is limited in
// size, so the oldest URLs are dropped.
const maxFormerURLs = 60

// URL is the URL of the plane. It implements rotation.SharedSetting.
type URL struct {
	Dir   string
	Store StateReader
	// IsHostRefused sends a test request to the plane using the given host name, and reports whether the plane
	// refused it because of that name.
	IsHostRefused func(ctx context.Context, host string) (refused bool, err error)
	// OnCertURLsChanged is called with all URLs that the certificate of the plane must cover.
	OnCertURLsChanged func(urls []string)
	// ReplicaReports returns each replica's rotation status. It is nil on a plane without replicas.
	ReplicaReports func(ctx context.Context, kind string, since time.Time) ([]rotation.ReplicaReport, error)

	mu                 sync.Mutex
	plane              datadir.PlaneConfig
	hostReachedByOwner string // host of the new URL, once an owner has reached the plane there
	current            atomic.Pointer[urlSet]
}

// urlSet holds the URLs of the plane and which of them are accepted. It is immutable; an update
// replaces the whole value.
type urlSet struct {
	Target
	advertised   string           // the URL that the plane gives to people and new machines
	all          []string         // all URLs, the one in plane.json first
	byVersion    map[int64]string // URL of each version in use
	refusedHosts []string         // check-ins that are sent to these hosts are refused
	retiringHost string           // host of the retiring URL
	upcomingHost string           // host of the new URL, which an owner must test before machines are sent there
	// abandonedURL is the target URL of an aborted rotation. Some machines may still use it, so later statements
	// and the plane's certificate must include it.
	abandonedURL string
}

var _ rotation.SharedSetting = (*URL)(nil)

// NewURL returns a URL that manages the address of the plane whose data directory is dir.
func NewURL(dir string, p datadir.PlaneConfig, store StateReader) *URL {
	u := &URL{Dir: dir, Store: store, plane: p}
	u.current.Store(&urlSet{advertised: p.URL, all: append([]string{p.URL}, p.FormerURLs...)})
	return u
}

// Target is the version of the URL that machines should hold.
func (u *URL) Target() *Target { return &u.current.Load().Target }

// Advertised is the URL that the plane gives to people and new machines.
func (u *URL) Advertised() string { return u.current.Load().advertised }

// InPlaneFile returns the URL in plane.json. Unlike All, it changes with EraseAllExcept, and therefore before a rotation is done.
func (u *URL) InPlaneFile() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.plane.URL
}

// All returns all URLs of the plane: current, former and upcoming ones.
func (u *URL) All() []string { return u.current.Load().all }

// hostOf returns the host of a URL, as it appears in the Host header.
func hostOf(url string) string { return strings.TrimPrefix(url, "https://") }

func sameHost(a, b string) bool {
	if b == "" {
		return false
	}
	same := len(a) == len(b) && strings.EqualFold(a, b)
	addsDefaultPort := len(a) == len(b)+4 && strings.EqualFold(a, b+":443")
	return same || addsDefaultPort
}

// HostRetirementStatus reports whether the host name in a machine's request belongs to a URL that is retiring, or to
// one that is already retired and must be refused.
func (u *URL) HostRetirementStatus(host string) (retiring, refused bool) {
	p := u.current.Load()
	if p.retiringHost == "" && len(p.refusedHosts) == 0 {
		return false, false
	}
	return sameHost(host, p.retiringHost), slices.ContainsFunc(p.refusedHosts, func(h string) bool { return sameHost(host, h) })
}

// RecordOwnerReachedHost records that an owner's request arrived through the given host name. It reports whether a URL rotation
// was waiting for this proof that the new URL works.
func (u *URL) RecordOwnerReachedHost(host string) bool {
	p := u.current.Load()
	if !sameHost(host, p.upcomingHost) {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	first := u.hostReachedByOwner != p.upcomingHost
	u.hostReachedByOwner = p.upcomingHost
	return first
}

// FetchRequiredValues implements rotation.Follower. An owner's request to the new URL reaches only one replica. The other
// replicas learn from that replica's report that the URL works.
func (u *URL) FetchRequiredValues(ctx context.Context, s rotation.State) error {
	if u.ReplicaReports == nil || !s.Running() || s.Run.Step != wire.StepWiden {
		return nil
	}
	reports, err := u.ReplicaReports(ctx, wire.MaterialURL, s.Run.StartedAt.Add(-rotation.ReplicaTTL))
	if slices.ContainsFunc(reports, func(r rotation.ReplicaReport) bool { return slices.Contains(r.AcceptedVersions, s.Run.ToVersion) }) {
		u.RecordOwnerReachedHost(u.current.Load().upcomingHost)
	}
	return err
}

// SetPlaneConfig stores the content of plane.json for the next ActivateVersions.
func (u *URL) SetPlaneConfig(p datadir.PlaneConfig) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.plane = p
}

// ReadLocalValues implements rotation.SharedSetting. It reads the URL in use from plane.json, and the other URL of
// a running rotation from the store.
func (u *URL) ReadLocalValues() (primary rotation.VersionDigest, secondary *rotation.VersionDigest, hold func(), err error) {
	p, err := datadir.LoadPlaneConfig(u.Dir)
	if err != nil {
		return primary, nil, nil, err
	}
	s, err := u.Store.RotationState(context.Background(), wire.MaterialURL)
	if err != nil {
		return primary, nil, nil, err
	}
	primary, secondary = primaryAndSecondary(s, digest(p.URL), func(secret.Digest) bool { return true })
	return primary, secondary, func() { u.SetPlaneConfig(p) }, nil
}

// PrepareVersion implements rotation.SharedSetting. There is nothing to create for a URL, so PrepareVersion just returns
// the version and digest from the rotation's signed statement.
func (u *URL) PrepareVersion(version int64) (rotation.VersionDigest, error) {
	return signedNewValue(u.Store, wire.MaterialURL, version)
}

// signedNewValue returns the version and the digest of the new value in the running rotation. It reads them
// from the statement that the person signed.
func signedNewValue(store StateReader, kind string, version int64) (rotation.VersionDigest, error) {
	s, err := store.RotationState(context.Background(), kind)
	if err != nil {
		return rotation.VersionDigest{}, err
	}
	if !s.Running() || s.Run.ToVersion != version {
		return rotation.VersionDigest{}, fmt.Errorf("no rotation to version %d of the %s setting is running", version, kind)
	}

	_, signing, err := ParseStatement(kind, s.Run.ToSigned)
	if err == nil && signing.Version != version {
		err = fmt.Errorf("the statement has version %d, not %d", signing.Version, version)
	}

	return signing.VersionDigest, err
}

// ActivateVersions implements rotation.SharedSetting. It makes the plane reject check-ins sent to URLs that have been retired in
// s.
func (u *URL) ActivateVersions(s rotation.State) (versions []int64) {
	u.mu.Lock()
	defer u.mu.Unlock()

	p := &urlSet{Target: *targetOf(s), advertised: u.plane.URL, byVersion: map[int64]string{}}
	own := append([]string{u.plane.URL}, u.plane.FormerURLs...)
	living := []rotation.VersionDigest{{Version: s.CurrentVersion, Digest: s.Digest}}
	if s.Running() {
		for _, g := range []rotation.SignedStatement{s.Run.ToSigned, s.Run.FromSigned} {
			if st, _, err := ParseStatement(wire.MaterialURL, g); err == nil && !slices.Contains(own, st.NewURL) {
				own = append(own, st.NewURL)
			}
		}
		living = []rotation.VersionDigest{{Version: s.Run.FromVersion, Digest: s.Run.FromDigest}, {Version: s.Run.ToVersion, Digest: s.Run.ToDigest}}
	}

	p.all = own
	var accepted []string
	for _, h := range living {
		i := slices.IndexFunc(own, func(url string) bool { return digest(url) == h.Digest })
		if i < 0 {
			continue
		}

		p.byVersion[h.Version] = own[i]
		if !s.Accepts(h.Version, h.Digest) {
			continue
		}

		accepted = append(accepted, own[i])
		if s.Running() && s.Run.Step == wire.StepWiden && h.Version == s.Run.ToVersion {
			// Send machines to the new URL only after an owner has successfully connected to it.
			if p.upcomingHost = hostOf(own[i]); u.hostReachedByOwner != p.upcomingHost {
				continue
			}
		}
		versions = append(versions, h.Version)
	}

	if target := p.byVersion[s.TargetVersion()]; target != "" {
		p.advertised = target
	}
	if s.Running() && s.Run.FromVersion > s.Run.ToVersion { // the rotation was aborted, and the old URL was signed with a higher version
		p.abandonedURL = p.byVersion[s.Run.ToVersion]
	}
	if old := p.byVersion[s.RetiringVersion()]; slices.Contains(accepted, old) {
		p.retiringHost = hostOf(old)
	}

	if !p.Statement.IsZero() {
		for _, url := range own {
			if !slices.Contains(accepted, url) {
				p.refusedHosts = append(p.refusedHosts, hostOf(url))
			}
		}
	}

	before := u.current.Swap(p)
	if u.OnCertURLsChanged != nil && !slices.Equal(before.all, own) {
		u.OnCertURLsChanged(own)
	}

	return versions
}

// VerifyRefused verifies that the retired URL is refused and the new one is not.
func (u *URL) VerifyRefused(ctx context.Context, retired int64) error {
	p := u.current.Load()
	old, target := p.byVersion[retired], p.byVersion[p.Version]
	if old == "" || target == "" {
		return nil // nothing can be tested, because one of the URLs is unknown
	}

	if refused, err := u.IsHostRefused(ctx, hostOf(target)); err != nil {
		return err
	} else if refused {
		return fmt.Errorf("URL %s was unexpectedly rejected", target)
	}

	if p.Statement.IsZero() {
		return nil // the rotation was aborted before any machine was told the new URL
	}

	if refused, err := u.IsHostRefused(ctx, hostOf(old)); err != nil {
		return err
	} else if !refused {
		return fmt.Errorf("%s is still accepted", old)
	}

	return nil
}

// EraseAllExcept implements rotation.SharedSetting. For a URL, it deletes nothing: it writes the URL of the given
// version to plane.json as the current one, and adds the retired one to the list of former URLs.
func (u *URL) EraseAllExcept(keep int64) error {
	now := u.current.Load()
	url := now.byVersion[keep]
	if url == "" {
		return fmt.Errorf("version %d of the URL is unknown", keep)
	}

	p, err := datadir.UpdatePlaneConfig(u.Dir, func(p *datadir.PlaneConfig) {
		retired := cmp.Or(now.abandonedURL, p.URL)
		if retired == url {
			return
		}
		p.FormerURLs = append([]string{retired}, slices.DeleteFunc(p.FormerURLs, func(f string) bool { return f == url || f == retired })...)
		p.FormerURLs = p.FormerURLs[:min(len(p.FormerURLs), maxFormerURLs)]
		p.URL = url
	})
	if err != nil {
		return err
	}

	u.SetPlaneConfig(p)
	return nil
}

// HoldsOnlyVersion reports whether the URL with this version is the current URL in plane.json. After an aborted rotation, it also
// requires the abandoned URL to be in the list of former URLs.
func (u *URL) HoldsOnlyVersion(version int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	now := u.current.Load()
	abandonedIsSaved := now.abandonedURL == "" || slices.Contains(u.plane.FormerURLs, now.abandonedURL)
	return now.byVersion[version] == u.plane.URL && abandonedIsSaved
}

// CheckRotation returns an error if a rotation to the URL in the statement could not succeed.
func (u *URL) CheckRotation(st *wire.MaterialStatement) error {
	if st.NewURL == u.Advertised() {
		return fmt.Errorf("the URL of the plane is already %s", st.NewURL)
	}
	return u.CheckListsAllURLs(st)
}

// CheckListsAllURLs returns an error if the statement does not name every URL of the plane. Machines that
// use a missing URL would not accept the statement.
func (u *URL) CheckListsAllURLs(st *wire.MaterialStatement) error {
	for _, url := range u.All() {
		if !slices.Contains(st.PlaneURLs, url) && url != st.NewURL {
			return fmt.Errorf("the statement does not list URL %s, which some machines may still use", url)
		}
	}
	return nil
}
