package sshlogin

import (
	"bytes"
	"strings"
	"sync"
	"time"
)

const (
	// stallTimeout is how long a login can continue after a banner before the banner is shown.
	stallTimeout = 3 * time.Second
	// maxBanner is how many bytes of a login's banners are kept.
	maxBanner = 16 << 10
	// bannerPrefix precedes the name of the sender.
	bannerPrefix = "message from "
)

// Banner holds back a server's banners (RFC 4252, section 5.4) until the login stalls or fails. Most banners are legal
// notices, but some contain a URL that the user must visit. A Banner is used for one handshake, and is safe for
// concurrent use.
type Banner struct {
	// Server names the sender.
	Server string
	// Show receives whole lines, which it must escape. It is not called after End has returned.
	Show func(text string)

	mu            sync.Mutex
	unshownText   string
	bytesReceived int // bytes
	stallTimer    *time.Timer
}

// Add is an ssh.BannerCallback. It never fails.
func (b *Banner) Add(message string) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	message = message[:min(len(message), maxBanner-b.bytesReceived)]
	b.bytesReceived += len(message)
	b.unshownText += message
	if b.stallTimer == nil {
		b.stallTimer = time.AfterFunc(stallTimeout, func() { b.showOrDiscard(true) })
	}
	return nil
}

// End shows the remaining text if the login failed, and discards it otherwise. Call it after the handshake.
func (b *Banner) End(failed bool) { b.showOrDiscard(failed) }

func (b *Banner) showOrDiscard(show bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.stallTimer != nil {
		b.stallTimer.Stop()
		b.stallTimer = nil
	}

	text := strings.TrimSpace(strings.ReplaceAll(b.unshownText, "\r\n", "\n"))
	b.unshownText = ""
	if show && text != "" { // indented, so that no line passes for one of fleet's
		b.Show(bannerPrefix + b.Server + ":\n  " + strings.ReplaceAll(text, "\n", "\n  ") + "\n")
	}
}

// IsBanner reports whether text has the form in which Banner.Show receives a banner.
func IsBanner(text []byte) bool {
	return bytes.HasPrefix(text, []byte(bannerPrefix)) && bytes.Contains(text, []byte(":\n  "))
}
