package sshconfig

// BannerPolicy says which of a server's banners the user sees. A login that succeeds promptly never shows one.
type BannerPolicy string

// Each value shows less than the one before it.
const (
	BannersIfSlow        BannerPolicy = ""       // the login stalls or fails
	BannersIfSlowWithURL BannerPolicy = "url"    // the login fails, or it stalls and the banner contains a URL
	BannersIfFailed      BannerPolicy = "failed" // the login fails
	BannersNever         BannerPolicy = "never"
)
