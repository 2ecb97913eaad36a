// This DLL lets unmodified Go programs run under Wine 8.0. It is installed as bcryptprimitives.dll, which that Wine
// lacks and the Go runtime loads at start.
#include <winsock2.h>
#include <windows.h>
#include <winternl.h>
#include <string.h>

BOOLEAN NTAPI SystemFunction036(void *data, ULONG size); // RtlGenRandom

__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T size) { return SystemFunction036(data, size); }

// Go turns off SIO_UDP_NETRESET on every UDP socket, and fails if it cannot. Wine never reports that error anyway.
static int WSAAPI ioctl(SOCKET s, DWORD code, void *in, DWORD in_size, void *out, DWORD out_size, DWORD *returned,
                        WSAOVERLAPPED *overlapped, LPWSAOVERLAPPED_COMPLETION_ROUTINE done) {
  if (code == _WSAIOW(IOC_VENDOR, 15)) return *returned = 0;
  return WSAIoctl(s, code, in, in_size, out, out_size, returned, overlapped, done);
}

// Go deletes files with POSIX semantics, and falls back to the older way only if the status is INVALID_INFO_CLASS.
static NTSTATUS NTAPI set_file(HANDLE file, IO_STATUS_BLOCK *io, void *info, ULONG size, FILE_INFORMATION_CLASS class) {
  const NTSTATUS not_implemented = 0xc0000002, invalid_info_class = 0xc0000003;
  NTSTATUS status = NtSetInformationFile(file, io, info, size, class);
  return status == not_implemented ? invalid_info_class : status;
}

static FARPROC WINAPI lookup(HMODULE module, const char *name) {
  if (!IS_INTRESOURCE(name) && !strcmp(name, "WSAIoctl")) return (FARPROC)ioctl;
  if (!IS_INTRESOURCE(name) && !strcmp(name, "NtSetInformationFile")) return (FARPROC)set_file;
  return GetProcAddress(module, name);
}

// DllMain replaces GetProcAddress in the program's import table, through which Go finds those functions.
BOOL WINAPI DllMain(HINSTANCE self, DWORD reason, void *reserved) {
  if (reason != DLL_PROCESS_ATTACH) return TRUE;
  char *base = (char *)GetModuleHandleA(NULL);
  IMAGE_NT_HEADERS *headers = (IMAGE_NT_HEADERS *)(base + ((IMAGE_DOS_HEADER *)base)->e_lfanew);
  DWORD imports = headers->OptionalHeader.DataDirectory[IMAGE_DIRECTORY_ENTRY_IMPORT].VirtualAddress, old;
  FARPROC original = GetProcAddress(GetModuleHandleA("kernel32.dll"), "GetProcAddress");
  for (IMAGE_IMPORT_DESCRIPTOR *dll = (IMAGE_IMPORT_DESCRIPTOR *)(base + imports); dll->Name; dll++)
    for (FARPROC *f = (FARPROC *)(base + dll->FirstThunk); *f; f++)
      if (*f == original && VirtualProtect(f, sizeof *f, PAGE_READWRITE, &old)) *f = (FARPROC)lookup;
  return TRUE;
}
