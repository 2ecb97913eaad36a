package guest

import (
	"os"
	"strconv"
)

// Shard returns this task's index among the job's --shards, and their number. Outside a job they are 0 and 1.
func Shard() (index, count int) {
	index, _ = strconv.Atoi(os.Getenv("MESH_SHARD_INDEX"))
	count, _ = strconv.Atoi(os.Getenv("MESH_SHARD_COUNT"))
	return index, max(count, 1)
}
