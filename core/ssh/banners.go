package ssh

import (
	"bytes"
	"io"
	"sync"

	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/plugins/sdk/sshlogin"
)

// maxHeldBanners limits the banners that one connection holds back, in bytes.
const maxHeldBanners = 128 << 10

// bannerFilter applies sshconfig.BannerPolicy to the output of one connection. A transport plugin sends the banners of jump
// hosts along with its other output, each in a single write. It is safe for concurrent use.
type bannerFilter struct {
	out  io.Writer
	mode sshconfig.BannerPolicy

	mu   sync.Mutex
	held []byte
}

func (f *bannerFilter) Write(text []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	showsURL := f.mode == sshconfig.BannersIfSlowWithURL && bytes.Contains(text, []byte("://"))
	if f.mode == sshconfig.BannersIfSlow || showsURL || !sshlogin.IsBanner(text) {
		return f.out.Write(text)
	}

	if f.mode != sshconfig.BannersNever && len(f.held)+len(text) <= maxHeldBanners {
		f.held = append(f.held, text...)
	}
	return len(text), nil
}

// finish shows the held banners if the login failed.
func (f *bannerFilter) finish(failed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if failed && len(f.held) > 0 {
		f.out.Write(f.held)
	}
	f.held = nil
}
