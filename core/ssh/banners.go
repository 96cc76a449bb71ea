package ssh

import (
	"bytes"
	"io"
	"sync"

	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/plugins/sdk/sshlogin"
)

// maxHeldBannerBytes limits the banners that one connection holds back, in bytes.
const maxHeldBannerBytes = 128 << 10

// bannerFilter applies sshconfig.BannerPolicy to the output of one connection. A transport plugin sends the banners of jump
// hosts along with its other output, each in a single write. It is safe for concurrent use.
type bannerFilter struct {
	out    io.Writer
	policy sshconfig.BannerPolicy

	mu          sync.Mutex
	heldBanners []byte
}

func (f *bannerFilter) Write(text []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	showsURL := f.policy == sshconfig.BannersIfSlowWithURL && bytes.Contains(text, []byte("://"))
	if f.policy == sshconfig.BannersIfSlow || showsURL || !sshlogin.IsBanner(text) {
		return f.out.Write(text)
	}

	if f.policy != sshconfig.BannersNever && len(f.heldBanners)+len(text) <= maxHeldBannerBytes {
		f.heldBanners = append(f.heldBanners, text...)
	}
	return len(text), nil
}

// showHeldIfFailed shows the held banners if the login failed.
func (f *bannerFilter) showHeldIfFailed(failed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if failed && len(f.heldBanners) > 0 {
		f.out.Write(f.heldBanners)
	}
	f.heldBanners = nil
}
