package history

// Deprecated: Use [DirName].
const Folder = DirName
