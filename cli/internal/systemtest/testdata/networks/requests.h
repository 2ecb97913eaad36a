// These are the host functions of a service.
#include <stdio.h>
#include <stdlib.h>
__attribute__((import_module("mesh_job_v1"), import_name("next_request"))) int next_request(char *, int);
__attribute__((import_module("mesh_job_v1"), import_name("respond"))) void respond(char *, int);
