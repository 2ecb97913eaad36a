// This file has the graphs of the fake CUDA driver. It accepts only a chain of kernel nodes. Like a real driver, it
// copies a node's arguments, and an executable graph is independent of the graph that it was made from.

#ifndef COUNTS_GRAPH_MEMORY
static result count_graph_memory(long nodes) { return OK; }
#endif

typedef struct {
  void *function;
  unsigned grid[3], block[3], shared;
  void **args, **extra;
} node_params;

typedef struct {
  node_params params;
  address operands[5];
  unsigned call[30];
} node;

typedef struct {
  size_t count;
  node *nodes;
} graph;

static void set_node(node *n, const node_params *p) {
  n->params = *p;
  for (int i = 0; i < 5; i++) n->operands[i] = *(address *)p->args[i];
  memcpy(n->call, p->args[5], sizeof n->call);
}

result cuGraphCreate(graph **g, unsigned flags) { return *g = calloc(1, sizeof **g), OK; }
result cuGraphDestroy(graph *g) { return free(g->nodes), free(g), OK; }
result cuGraphExecDestroy(graph *g) { return count_graph_memory(-(long)g->count), cuGraphDestroy(g); }

// A node's handle is its index plus one.
result cuGraphAddKernelNode(size_t *handle, graph *g, const size_t *after, size_t count, const node_params *p) {
  NEED;
  if (count != (g->count > 0) || (count && *after != g->count)) return INVALID;
  g->nodes = realloc(g->nodes, (g->count + 1) * sizeof(node));
  set_node(&g->nodes[g->count], p);
  return *handle = ++g->count, OK;
}

result cuGraphInstantiateWithFlags(graph **exec, const graph *g, unsigned long long flags) {
  NEED;
  if (count_graph_memory(g->count)) return OUT_OF_MEMORY;
  cuGraphCreate(exec, 0);
  **exec = (graph){g->count, memcpy(malloc(g->count * sizeof(node)), g->nodes, g->count * sizeof(node))};
  return OK;
}

result cuGraphExecKernelNodeSetParams(graph *exec, size_t handle, const node_params *p) {
  NEED;
  if (!handle || handle > exec->count) return INVALID;
  return set_node(&exec->nodes[handle - 1], p), OK;
}

result cuGraphLaunch(graph *exec, void *stream) {
  NEED;
  result r = OK;
  for (node *n = exec->nodes; !r && n < exec->nodes + exec->count; n++) {
    node_params *p = &n->params;
    void *args[] = {n->operands, n->operands + 1, n->operands + 2, n->operands + 3, n->operands + 4, n->call};
    r = cuLaunchKernel(p->function, p->grid[0], p->grid[1], p->grid[2], p->block[0], p->block[1], p->block[2], p->shared,
                       stream, args, p->extra);
  }
  return r;
}
