package phrase

// GitPullHint is the first remedy for each error that an old checkout can cause.
const GitPullHint = "if your team's directory is in git, pull it first"
