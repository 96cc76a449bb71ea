package clipath

// resolved returns the path unchanged: on linux, os.Executable returns no symbolic links.
func resolved(exe string) string { return exe }
