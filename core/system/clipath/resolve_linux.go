package clipath

// resolveSymlinks returns the path unchanged: on linux, os.Executable returns no symbolic links.
func resolveSymlinks(exe string) string { return exe }
