// Delivers a console event to a node of the tests as a console does, by running CtrlRoutine on a new thread.
// GenerateConsoleCtrlEvent cannot send the events for a closed console or a shutdown.
//
//     console-event PROCESS_ID EVENT_NUMBER
#include <stdio.h>
#include <stdlib.h>
#include <windows.h>

int main(int count, char **arguments) {
    if (count != 3) {
        fputs("usage: console-event PROCESS_ID EVENT_NUMBER\n", stderr);
        return 2;
    }
    HANDLE process = OpenProcess(PROCESS_ALL_ACCESS, FALSE, atoi(arguments[1]));
    void *event = (void *)(INT_PTR)atoi(arguments[2]);
    // A system DLL has the same address in all processes.
    void *routine = GetProcAddress(GetModuleHandleA("kernel32.dll"), "CtrlRoutine");
    if (!process || !routine || !CreateRemoteThread(process, NULL, 0, routine, event, 0, NULL)) {
        fprintf(stderr, "the event was not delivered: error %lu\n", GetLastError());
        return 1;
    }
    return 0;
}
