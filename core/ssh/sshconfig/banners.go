package sshconfig

// Banners says which of a server's banners the user sees. A login that succeeds promptly never shows one.
type Banners string

// Each value shows less than the one before it.
const (
	BannersIfSlow        Banners = ""       // the login stalls or fails
	BannersIfSlowWithURL Banners = "url"    // the login fails, or it stalls and the banner contains a URL
	BannersIfFailed      Banners = "failed" // the login fails
	BannersNever         Banners = "never"
)
