cmake_minimum_required(VERSION 3.16)
project(wakeful_examples CXX)
set(CMAKE_CXX_STANDARD 17)

find_package(wakeful 0.2 REQUIRED)

add_executable(host host.cpp)
target_link_libraries(host PRIVATE wakeful::wakeful)

add_executable(fixed_step fixed_step.cpp)
target_link_libraries(fixed_step PRIVATE wakeful::static)
